"""What a run remembers, so that it can continue on the same hosts."""

from typing import NamedTuple

import msgspec

from tests.operations.plan import Model
from tests.operations.verdicts import NEVER, Disturbance, Report


class StatusPage(NamedTuple):
    version: str
    token: str


class Expected(msgspec.Struct):
    """The site that the commands have declared. Two commands at once leave either's value."""

    titles: set[str] = msgspec.field(default_factory=lambda: {"Notes"})
    replicas: set[int] = msgspec.field(default_factory=lambda: {3})
    token: str = "token 0"
    previous_title: str = ""  # before the last deployment
    status: StatusPage | None = None  # in the inventory's lists
    upload: str = ""  # in the worker's volume, once it has one


class RunState(msgspec.Struct):
    start: str  # what was installed first
    commit: str  # the target of the upgrade; empty: the newest commit
    model: Model
    ports: dict[str, int]  # of the servers outside the swarm
    set_up: int = 0  # finished stages
    seeds: list[int] = []
    done: list[str] = []  # steps, as words
    remaining: list[str] = []
    is_in_step: bool = False
    is_finished: bool = False  # the final checks have run
    repair: tuple[int, str] | None = None  # the host and name of a fault that is in effect
    chosen: dict[str, int] = {}  # hosts that the present step has chosen, in case it is repeated
    managers: list[int] = msgspec.field(default_factory=lambda: [1, 2, 3])
    workers: list[int] = []
    deployer_host: int = 0  # of the context ci
    has_deployed_project: bool = False  # the stack's last deployment had the project's files
    swarm_defaults: str = ""  # in the inventory
    allows_group: bool = False  # in the stack's policy
    has_lists: bool = False  # the inventory has lists of workloads, even if they are empty
    database_id: str = ""  # the system identifier of the first database
    changed_at: float = 0  # the end of the last step
    declared_at: float = 0  # the start of the last step that has changed a service, secret or identity
    serial: int = 0  # makes titles, secrets and names unique
    expected: Expected = msgspec.field(default_factory=Expected)
    starts: int = 0
    acknowledged: dict[int, float] = {}
    given_up: set[int] = set()
    loss_since: float = NEVER  # stated by a restore or failover of the present step
    disturbances: list[Disturbance] = []
    reports: list[Report] = []
    levels: dict[str, dict[str, int]] = {}
    commands: list[str] = []
    violations: list[str] = []

    @property
    def hosts(self):
        return sorted(self.managers + self.workers)


def load_state(path):
    return msgspec.json.decode(path.read_bytes(), type=RunState)


def save_state(path, state):
    partial = path.with_suffix(".partial")
    partial.write_bytes(msgspec.json.encode(state))
    partial.replace(path)
