"""What was deployed: the entries of a stack's history, and the versions of secrets and configs in use."""

from __future__ import annotations

from typing import Final

from swarm_agent.core.objects.base import Part
from swarm_agent.core.objects.spec.specs import ProjectInputs, ServiceSpec


class ContentRef(Part, frozen=True, kw_only=True):
    """One version of a secret or config; its Content record has the id ``<owner>.<number>``."""

    owner: str  # id of the secret or config
    number: int


PENDING: Final = "pending"
SUCCEEDED: Final = "succeeded"
FAILED: Final = "failed"
UNPROVEN: Final = "unproven"  # no task has shown that it works, or it was replaced before it was decided


class ServiceResult(Part, frozen=True, kw_only=True):
    """Whether the release of a service has worked. ``deployments.results`` copies it from the service."""

    state: str
    deployment: int  # the number of the one that made or first found the release
    since: int = 0  # the time of that deployment
    judged_at: int = 0  # when the state last changed
    cause: str = ""  # a ``Cause``
    route: str = ""  # the URL whose requests fail; a success has it if the errors only warn
    # These describe a failure to clients:
    reason: str = ""  # a ``StateReason``; also "running" for an undecided release that was found running
    message: str = ""
    task_id: str = ""
    has_run_steadily: bool = False  # the evidence of a success; others have completed, or need none
    replaces_worker: bool = False  # an earlier release kept running, so an exit with 0 is no evidence

    @property
    def lacks_evidence(self) -> bool:
        """Whether it was judged without a failure, but nothing has run. ``message`` has the reason."""
        return self.state == UNPROVEN and bool(self.message) and not self.cause


class DeployedService(Part, frozen=True, kw_only=True):
    """What a rollback of a stack needs of a service. It outlives the service and its revisions."""

    spec: ServiceSpec  # with the names of its networks
    revision_id: str
    contents: tuple[ContentRef, ...] = ()
    tracked: tuple[ContentRef, ...] = ()
    registry_auth: str = ""
    held: bool = False  # the revision never ran, because it waited for a job
    result: ServiceResult | None = None  # None: an old record, from which the conversion could infer none
    change: int = 0  # the number of the service's change, at both levels; the previous release drops it
    awaited: bool | None = None  # others wait for it to complete; None until an old record is converted

    def __post_init__(self) -> None:
        """Let other threads run: decoding a large stack would otherwise hold up Raft's heartbeats."""


LEADER = "the leader"  # the client of an automatic rollback


class DeploymentAuthor(Part, frozen=True, kw_only=True):
    """Who asked for a deployment."""

    client: str  # as the audit log names it, which may include an address
    deployer: str = ""  # the name of the identity, if it has the role deployer
    account: str = ""  # the login of a local client, such as "alice on host1"


class Deployment(Part, frozen=True, kw_only=True):
    """One change of a stack by ``swarmctl stack deploy`` or a rollback."""

    number: int
    at: int
    changes: tuple[str, ...]  # such as "service shop_web updated"
    services: dict[str, DeployedService] = {}  # by name, as it left them; empty once it cannot be restored
    contents: tuple[ContentRef, ...] = ()  # the versions of secrets and configs that it created
    # "rollback", or of one that rolls back on failure: running, succeeded, failed, rolled back, superseded
    state: str = ""
    message: str = ""
    ended_at: int = 0
    before: dict[str, DeployedService | None] = {}  # while it is running: what it changed; None: it was added
    author: DeploymentAuthor | None = None
    images: tuple[str, ...] = ()  # of the services that it created or updated; they outlive ``services``
    omitted_images: int = 0
    failure: str = ""  # of its first service that failed, unless ``message`` has that
    warning: str = ""  # its requests still failed when the next one replaced it
    blamed: str = ""  # the service that its failure names
    returns_to: int = (
        0  # the good deployment that its automatic rollback restores, if undoing it is not enough
    )
    forgotten: tuple[str, ...] = ()  # the changes of services by later deployments that have left the history
    summary: str = ""  # ``history.summarize``, once ``services`` and their results are dropped
    only: tuple[str, ...] = ()  # the services that it deployed, if it held the others back
    inputs: ProjectInputs | None = None  # those of the stack after it, which a rollback restores
    # The unchanged services that its client awaits: see ``history.list_released``.
    released: tuple[str, ...] | None = None

    def list_states(self) -> list[DeployedService]:
        """Return every state that a rollback may restore from this entry."""
        return [one for one in (*self.services.values(), *self.before.values()) if one is not None]

    @property
    def judged_at(self) -> int:
        """When the leader last wrote its end or a result."""
        results = (one.result for one in self.services.values())
        return max([self.ended_at, *(one.judged_at for one in results if one is not None)])


class RouteErrors(Part, frozen=True, kw_only=True):
    """A release fails nearly all requests of a route."""

    revision_id: str
    since: int  # when the leader first suspected it
    rolls_back: bool = False  # written until 0.12, where it decided whether the release failed
    # If the route was not served before: "release" after a failed one, otherwise "outage".
    broken_by: str = ""
    # These are set if it is judged as the backend of one of its stack's routes:
    routed_service: str = ""  # the name of the service that has the route
    routed_label: str = ""  # its value of ``update.route-errors``
    deployed_at: int = 0  # the route was served until this deployment
    # These are set once it is confirmed:
    route: str = ""  # its name; "": the main route
    url: str = ""
    requests: int = 0
    errors: int = 0
    task_id: str = ""  # the task with the most errors
    is_refusal: bool = False  # the errors have a status of 4xx, and count as an outage

    @property
    def is_confirmed(self) -> bool:
        return self.errors > 0
