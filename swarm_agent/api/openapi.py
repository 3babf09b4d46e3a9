"""The OpenAPI document of the calls that are answered here, made from the table of routes, the specs and the answers. ``GET /swarm-agent/openapi.json`` returns it.

Calls that go to the engine as they are have Docker's own document.
"""

from __future__ import annotations

import functools
import re
from typing import Any, NamedTuple

import msgspec

from swarm_agent import __version__
from swarm_agent.api import answers as a
from swarm_agent.api import certificate_views, diagnostic_views, image_views, notification_views
from swarm_agent.api.backend import Backend
from swarm_agent.api.docker.info import LogLevel
from swarm_agent.api.extensions import (
    certificates,
    identities,
    images,
    notifications,
    policies,
    volume_operations,
    volumes,
)
from swarm_agent.api.extensions.backup import BackupRequest
from swarm_agent.api.extensions.logins import LoginRequest
from swarm_agent.api.extensions.mutes import MuteRequest
from swarm_agent.api.extensions.stacks import ComposeRequest, StackRollbackRequest
from swarm_agent.api.state_backup_views import StateBackupRequested, StateBackupView
from swarm_agent.api.volume_views import SwarmVolumeView, VolumeBackupView, VolumeClaimView, VolumeStartedView
from swarm_agent.control.diagnostics.what_if import Outcome
from swarm_agent.http.server import Request, Response, json_response
from swarm_agent.manager.audit import AuditEntry
from swarm_agent.manager.overview import SwarmFacts
from swarm_agent.manager.stats import SwarmStats
from swarm_agent.objects.samples import UsagePoint
from swarm_agent.objects.spec.specs import (
    ClusterSpec,
    ConfigSpec,
    InitRequest,
    JoinRequest,
    NetworkCreate,
    NodeSpec,
    SecretSpec,
    ServiceSpec,
    StackSpec,
    UnlockRequest,
)

Json = dict[str, Any]


class RebalanceRequest(msgspec.Struct, rename="pascal"):
    services: list[str] = []
    parallel: int = 1
    apply: bool = False


class ContentRequest(msgspec.Struct, rename="pascal"):
    data: bytes


class StackRequest(msgspec.Struct, rename="pascal"):
    """As ``/swarm-agent/compose`` returned it."""

    spec: StackSpec
    registry_auth: dict[str, str] = {}
    prune: bool = False
    rollback_on_failure: bool = False


class Operation(NamedTuple):
    """``query``: names of its parameters; ``takes``: the body; ``gives``: the answer's body, as a type or as the type of a file; None for none;
    ``dry_run``: whether the same call under ``/swarm-agent/dry-run`` only checks it."""

    what: str
    gives: Any = None
    takes: Any = None
    query: tuple[str, ...] = ()
    status: int = 200
    headers: tuple[str, ...] = ()
    dry_run: bool = False


_ABOUT = (
    "Docker's swarm API and swarm-agent's extensions. Other requests are proxied to the Docker Engine, "
    "which has its own API reference."
)
LIST = ("filters",)
VERSION = ("version",)
IMPORT = ("id",)
LOGIN = ("X-Registry-Auth",)
LOGS = ("follow", "stdout", "stderr", "since", "until", "timestamps", "tail", "details")
STREAM = "application/vnd.docker.raw-stream"
CALLS: dict[tuple[str, str], Operation] = {
    ("GET", "/_ping"): Operation("Ping the engine; the Swarm header has the node's state and role", "text/plain"),
    ("HEAD", "/_ping"): Operation("Ping the engine, without a response body"),
    ("GET", "/info"): Operation("Get system information and swarm membership", Json),
    ("GET", "/events"): Operation("Stream engine events and, on managers, swarm events as JSON lines", "application/json", query=("since", "until", "filters")),
    ("POST", "/swarm/init"): Operation("Initialize a swarm; returns the node's id", str, InitRequest),
    ("POST", "/swarm/join"): Operation("Join a swarm", a.WarnedView, JoinRequest),
    ("POST", "/swarm/leave"): Operation("Leave the swarm", query=("force",)),
    ("POST", "/swarm/unlock"): Operation("Unlock a manager that has restarted", takes=UnlockRequest),
    ("GET", "/swarm"): Operation("Inspect the swarm; the join tokens need an admin, and noTokens omits them", a.SwarmView, query=("noTokens",)),
    ("GET", "/swarm/unlockkey"): Operation("Get the unlock key", a.UnlockKeyView),
    ("POST", "/swarm/update"): Operation("Update the swarm", a.WarnedView, ClusterSpec, (*VERSION, "rotateWorkerToken", "rotateManagerToken", "rotateManagerUnlockKey"), dry_run=True),
    ("GET", "/nodes"): Operation("List nodes", list[a.NodeView], query=LIST),
    ("GET", "/nodes/{id}"): Operation("Inspect a node", a.NodeView),
    ("POST", "/nodes/{id}/update"): Operation("Update a node's role, availability or labels", takes=NodeSpec, query=VERSION, dry_run=True),
    ("DELETE", "/nodes/{id}"): Operation("Remove a node", query=("force",), dry_run=True),
    ("GET", "/services"): Operation("List services", list[a.ServiceView], query=(*LIST, "status")),
    ("POST", "/services/create"): Operation("Create a service", a.CreatedView, ServiceSpec, IMPORT, 201, LOGIN, dry_run=True),
    ("GET", "/services/{id}"): Operation("Inspect a service", a.ServiceView, query=("insertDefaults",)),
    ("POST", "/services/{id}/update"): Operation("Update or roll back a service", a.WarnedView, ServiceSpec, (*VERSION, "registryAuthFrom", "rollback"), headers=LOGIN, dry_run=True),
    ("DELETE", "/services/{id}"): Operation("Remove a service", dry_run=True),
    ("GET", "/services/{id}/logs"): Operation("Get service logs", STREAM, query=LOGS),
    ("GET", "/tasks"): Operation("List tasks", list[a.TaskView], query=LIST),
    ("GET", "/tasks/{id}"): Operation("Inspect a task", a.TaskView),
    ("GET", "/tasks/{id}/logs"): Operation("Get task logs", STREAM, query=LOGS),
    ("GET", "/secrets"): Operation("List secrets", list[a.SecretView], query=LIST),
    ("POST", "/secrets/create"): Operation("Create a secret", a.CreatedView, SecretSpec, IMPORT, 201, dry_run=True),
    ("GET", "/secrets/{id}"): Operation("Inspect a secret, without its data", a.SecretView),
    ("DELETE", "/secrets/{id}"): Operation("Remove a secret", status=204, dry_run=True),
    ("POST", "/secrets/{id}/update"): Operation("Update a secret's labels", takes=SecretSpec, query=VERSION, dry_run=True),
    ("GET", "/swarm-agent/secrets/{id}/versions"): Operation("List a secret's versions", list[a.ContentVersionView]),
    ("POST", "/swarm-agent/secrets/{id}/versions"): Operation("Add a version; services that track the secret are updated", a.NumberedView, ContentRequest, status=201, dry_run=True),
    ("GET", "/configs"): Operation("List configs", list[a.ConfigView], query=LIST),
    ("POST", "/configs/create"): Operation("Create a config", a.CreatedView, ConfigSpec, IMPORT, 201, dry_run=True),
    ("GET", "/configs/{id}"): Operation("Inspect a config", a.ConfigView),
    ("DELETE", "/configs/{id}"): Operation("Remove a config", status=204, dry_run=True),
    ("POST", "/configs/{id}/update"): Operation("Update a config's labels", takes=ConfigSpec, query=VERSION, dry_run=True),
    ("GET", "/swarm-agent/configs/{id}/versions"): Operation("List a config's versions", list[a.ContentVersionView]),
    ("POST", "/swarm-agent/configs/{id}/versions"): Operation("Add a version; services that track the config are updated", a.NumberedView, ContentRequest, status=201, dry_run=True),
    ("GET", "/containers/json"): Operation("List containers", list[Json], query=("all", "limit", "size", "filters")),
    ("POST", "/containers/create"): Operation("Create a container, optionally on attachable swarm networks", Json, Json, ("name", "platform"), 201),
    ("GET", "/containers/{id}/json"): Operation("Inspect a container", Json),
    ("POST", "/containers/{id}/start"): Operation("Start a container", query=("detachKeys",), status=204),
    ("POST", "/containers/{id}/restart"): Operation("Restart a container", query=("signal", "t"), status=204),
    ("POST", "/containers/{id}/stop"): Operation("Stop a container", query=("signal", "t"), status=204),
    ("POST", "/containers/{id}/kill"): Operation("Signal a container", query=("signal",), status=204),
    ("POST", "/containers/{id}/rename"): Operation("Rename a container", query=("name",), status=204),
    ("DELETE", "/containers/{id}"): Operation("Remove a container", query=("v", "force", "link"), status=204),
    ("POST", "/networks/{id}/connect"): Operation("Connect a container", takes=Json),
    ("POST", "/networks/{id}/disconnect"): Operation("Disconnect a container", takes=Json),
    ("GET", "/distribution/{id}/json"): Operation(
        "Get an image's digest and platforms from its registry, or from the managers", Json, headers=LOGIN),
    ("GET", "/networks"): Operation("List swarm and local networks", list[a.AnyNetworkView], query=LIST),
    ("POST", "/networks/create"): Operation("Create a network", a.NetworkCreatedView, NetworkCreate, IMPORT, 201, dry_run=True),
    ("POST", "/networks/prune"): Operation("Remove unused networks", a.PrunedView, query=LIST),
    ("GET", "/networks/{id}"): Operation("Inspect a network", a.AnyNetworkView, query=("verbose", "scope")),
    ("DELETE", "/networks/{id}"): Operation("Remove a network", status=204, dry_run=True),
    ("GET", "/swarm-agent/openapi.json"): Operation("Get the OpenAPI document", Json),
    ("POST", "/swarm-agent/log-level"): Operation("Change the agent's log level until it restarts", takes=LogLevel),
    ("POST", "/swarm-agent/backup"): Operation("Create an encrypted backup of the swarm's state", "application/octet-stream", BackupRequest),
    ("GET", "/swarm-agent/state-backup"): Operation(
        "Show the backups of the swarm's state to its backup target", StateBackupView),
    ("POST", "/swarm-agent/state-backup"): Operation(
        "Request a backup of the swarm's state to its backup target", StateBackupRequested),
    ("POST", "/swarm-agent/recover"): Operation("Restore a swarm from a backup; returns the node's id", str, "application/octet-stream", ("AdvertiseAddr", "ListenAddr", "DataPathAddr"), headers=("X-Backup-Key",)),
    ("POST", "/swarm-agent/plan"): Operation("Preview a service's creation or update", a.PlanView, ServiceSpec),
    ("POST", "/swarm-agent/rebalance"): Operation("Preview a rebalance, or start it with Apply", a.MovesView, RebalanceRequest),
    ("GET", "/swarm-agent/services/{id}/revisions"): Operation("List a service's revisions, newest first", list[a.RevisionView]),
    ("POST", "/swarm-agent/services/{id}/rollback"): Operation("Roll back to a revision", query=("to",)),
    ("POST", "/swarm-agent/services/{id}/registry-auth"): Operation(
        "Replace only the service's registry credentials", a.ChangedView, headers=LOGIN, dry_run=True
    ),
    ("POST", "/swarm-agent/services/{id}/pause"): Operation("Pause a rolling update; the next update resumes it"),
    ("POST", "/swarm-agent/services/{id}/retry"): Operation("Retry failed tasks without waiting", a.RetriedView),
    ("POST", "/swarm-agent/services/{id}/run"): Operation("Run a job now"),
    ("GET", "/swarm-agent/services/{id}/why"): Operation("Explain why a service is not in its desired state", diagnostic_views.ExplainedView),
    ("GET", "/swarm-agent/progress"): Operation("Get the convergence progress of services", list[a.ProgressView], query=("services",)),
    ("POST", "/swarm-agent/compose"): Operation("Convert Compose files to a stack spec", a.ComposeReadView, ComposeRequest, query=("build",)),
    ("GET", "/swarm-agent/stacks"): Operation("List stacks", list[a.StackListedView]),
    ("GET", "/swarm-agent/stacks/{id}"): Operation("Inspect a stack's progress, deployments and drift", a.StackView),
    ("GET", "/swarm-agent/stacks/{id}/compose"): Operation("Export a stack as a Compose file", "application/yaml"),
    ("POST", "/swarm-agent/stacks/{id}/plan"): Operation("Preview a stack deployment", a.StackAppliedView, StackRequest),
    ("POST", "/swarm-agent/stacks/{id}/deploy"): Operation("Deploy a stack atomically", a.StackAppliedView, StackRequest),
    ("POST", "/swarm-agent/stacks/{id}/rollback"): Operation("Return a stack to an earlier deployment", a.StackAppliedView, StackRollbackRequest),
    ("DELETE", "/swarm-agent/stacks/{id}"): Operation("Remove a stack, except for its volumes", a.StackRemovedView, dry_run=True),
    ("GET", "/swarm-agent/identities"): Operation(
        "List identities; a viewer or deployer sees only itself", list[identities.IdentityView]),
    ("POST", "/swarm-agent/identities/{id}"): Operation(
        "Create or change an identity", identities.IdentityChangedView, identities.IdentityRequest, dry_run=True),
    ("DELETE", "/swarm-agent/identities/{id}"): Operation(
        "Remove an identity and revoke its keys", identities.IdentityChangedView, dry_run=True),
    ("POST", "/swarm-agent/identities/{id}/revoke"): Operation(
        "Revoke keys of an identity", identities.IdentityChangedView, identities.RevokeRequest),
    ("POST", "/swarm-agent/identities/{id}/certificates"): Operation(
        "Issue a client certificate", identities.ClientCertificateView, identities.ClientCertificateRequest, status=201),
    ("GET", "/swarm-agent/images"): Operation("List the stored images", list[image_views.StoredImageView]),
    ("POST", "/swarm-agent/images"): Operation(
        "Name an uploaded image; status 409 lists the Missing blobs",
        image_views.ImagePushedView, images.CommitImageRequest),
    ("POST", "/swarm-agent/images/missing"): Operation(
        "List which blobs of an image need an upload", image_views.MissingBlobsView, images.MissingBlobsRequest),
    ("GET", "/swarm-agent/images/blobs/{id}"): Operation(
        "Get a manifest or configuration by its digest, or up to 4 MiB of any blob", "application/octet-stream",
        query=("offset", "length")),
    ("PUT", "/swarm-agent/images/blobs/{id}"): Operation(
        "Upload a blob from an offset on; status 202 if it is still incomplete", image_views.BlobProgressView,
        "application/octet-stream", ("size", "offset"), 201, ("Content-Encoding",)),
    ("DELETE", "/swarm-agent/images/{id}"): Operation(
        "Remove a stored image by its URL-encoded name", image_views.ImageRemovedView),
    ("GET", "/swarm-agent/logins"): Operation("List registry logins", list[a.LoginView]),
    ("POST", "/swarm-agent/logins"): Operation("Store registry credentials", a.LoggedInView, LoginRequest),
    ("DELETE", "/swarm-agent/logins/{id}"): Operation("Remove registry credentials", status=204),
    ("GET", "/swarm-agent/volumes"): Operation(
        "List the named volumes of all nodes", list[SwarmVolumeView], query=("node", "size")),
    ("GET", "/swarm-agent/volumes/{id}"): Operation(
        "Inspect a volume's copies", SwarmVolumeView, query=("size",)),
    ("POST", "/swarm-agent/volumes/{id}/use"): Operation(
        "Switch to the copy on a node", list[VolumeClaimView], volumes.UseVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/accept"): Operation(
        "Keep the copy that is in use", list[VolumeClaimView], volumes.AcceptVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/move"): Operation(
        "Move a volume to another node", VolumeStartedView, volume_operations.MoveVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/failover"): Operation(
        "Promote a standby of a lost volume", VolumeStartedView, volume_operations.FailoverVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/backup"): Operation(
        "Back up a volume now", VolumeStartedView, volume_operations.VolumeOperationRequest),
    ("POST", "/swarm-agent/volumes/{id}/verify"): Operation(
        "Read a whole backup of a volume", VolumeStartedView, volume_operations.VerifyVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/rekey"): Operation(
        "Update the keys of a volume's repository", VolumeStartedView, volume_operations.RekeyVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/restore"): Operation(
        "Restore a volume from a backup", VolumeStartedView, volume_operations.RestoreVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/prune"): Operation(
        "Delete the kept copies of a volume", VolumeStartedView, volume_operations.PruneVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/remove"): Operation(
        "Delete an unused volume and all its copies", VolumeStartedView, volume_operations.ForceVolumeRequest),
    ("POST", "/swarm-agent/volumes/{id}/cancel"): Operation(
        "Cancel the operation on a volume", VolumeStartedView, volume_operations.ForceVolumeRequest),
    ("GET", "/swarm-agent/volumes/{id}/backups"): Operation(
        "List the backups of a volume", list[VolumeBackupView], query=("repository", "secret", "env-secret")),
    ("GET", "/swarm-agent/volumes/{id}/backups/files"): Operation(
        "List a backup's files, each a line with Path, EncodedPath, Type, Size, Mode, UID, GID and ModifiedAt; "
        "a line with Error ends an incomplete list",
        "application/x-ndjson", query=("backup", "path", "repository", "secret", "env-secret")),
    ("GET", "/swarm-agent/volumes/{id}/backups/content"): Operation(
        "Get a file from a backup: Swarm-File-Size bytes in frames of type 1, or an error in one of type 3",
        "application/vnd.docker.multiplexed-stream", query=("backup", "path", "repository", "secret", "env-secret")),
    ("GET", "/swarm-agent/audit"): Operation("Get the last 1,000 audit log entries, oldest first", list[AuditEntry]),
    ("GET", "/swarm-agent/doctor"): Operation("Run diagnostics on all nodes", diagnostic_views.DiagnosisView),
    ("GET", "/swarm-agent/findings"): Operation("List the current findings", diagnostic_views.FindingsView),
    ("GET", "/swarm-agent/ports/{id}/trace"): Operation("Trace a request to a published port", list[diagnostic_views.HopView], query=("client", "protocol")),
    ("GET", "/swarm-agent/mutes"): Operation("List muted findings", list[diagnostic_views.MuteView]),
    ("POST", "/swarm-agent/mutes"): Operation("Mute findings of a code; For is in nanoseconds", list[diagnostic_views.MuteView], MuteRequest),
    ("DELETE", "/swarm-agent/mutes/{id}"): Operation("Unmute findings of a code", query=("node", "service"), status=204),
    ("GET", "/swarm-agent/policies"): Operation("List stack policies, with the use of their quotas", list[policies.PolicyView]),
    ("POST", "/swarm-agent/policies"): Operation(
        "Set or remove stack policies", policies.PoliciesChangedView, policies.PoliciesRequest, dry_run=True),
    ("GET", "/swarm-agent/routes"): Operation(
        "List HTTPS routes with their certificates and traffic", list[certificate_views.HttpRouteView]),
    ("GET", "/swarm-agent/certificates"): Operation(
        "List the certificates of routes, and their issuers", certificate_views.CertificatesView),
    ("POST", "/swarm-agent/certificates/{id}/renew"): Operation(
        "Obtain a new certificate for a host name", status=204),
    ("POST", "/swarm-agent/acme"): Operation(
        "Set or remove the ACME account",
        certificate_views.AcmeChangedView, certificates.AcmeRequest, dry_run=True),
    ("GET", "/swarm-agent/notifications"): Operation(
        "List receivers without their URLs, silences and reported problems", notification_views.NotificationsView),
    ("POST", "/swarm-agent/notifications"): Operation(
        "Set or remove receivers and the heartbeat URL",
        notification_views.NotificationsChangedView, notifications.NotificationsRequest, dry_run=True),
    ("POST", "/swarm-agent/notifications/test"): Operation(
        "Send a test message", list[notification_views.NotificationTestView], notifications.NotificationTestRequest),
    ("POST", "/swarm-agent/notifications/silences"): Operation(
        "Start or end a silence", list[notification_views.SilenceView], notifications.SilenceRequest),
    ("GET", "/swarm-agent/what-if"): Operation("Simulate losing or adding nodes", list[Outcome], query=("lose", "add", "each", "pairs", "drain", "activate")),
    ("GET", "/swarm-agent/stats"): Operation(
        "Get resource usage by node, service and task", SwarmStats, query=("service", "node", "tasks")
    ),
    ("GET", "/swarm-agent/stats/history"): Operation(
        "Get the last hour's CPU and memory usage, by id", dict[str, list[UsagePoint]], query=("ids",)
    ),
    ("GET", "/swarm-agent/overview"): Operation("Get a summary of nodes, services and problems", SwarmFacts),
    ("GET", "/swarm-agent/plot"): Operation("Plot the last day's task states, or commit latency", "image/svg+xml", query=("of",)),
    ("GET", "/swarm-agent/services/{id}/plot"): Operation("Plot a service's last update by slot", "image/svg+xml"),
    ("GET", "/swarm-agent/dashboard/"): Operation("Dashboard: overview", "text/html"),
    ("GET", "/swarm-agent/dashboard/nodes"): Operation("Dashboard: nodes", "text/html", query=("q", "node")),
    ("GET", "/swarm-agent/dashboard/routes"): Operation("Dashboard: HTTPS routes", "text/html"),
    ("GET", "/swarm-agent/dashboard/services"): Operation("Dashboard: services", "text/html", query=("q", "sort")),
    ("GET", "/swarm-agent/dashboard/services/{id}"): Operation("Dashboard: one service", "text/html"),
    ("GET", "/swarm-agent/dashboard/tasks/{id}"): Operation("Dashboard: one task", "text/html"),
    ("GET", "/swarm-agent/dashboard/logs/{id}"): Operation("Dashboard: the logs of a service or a task", "text/html"),
    ("GET", "/swarm-agent/dashboard/logs/{id}/lines"): Operation("Dashboard: follow logs as server-sent events", "text/event-stream"),
    ("GET", "/swarm-agent/dashboard/stacks"): Operation("Dashboard: stacks", "text/html"),
    ("GET", "/swarm-agent/dashboard/volumes"): Operation("Dashboard: volumes", "text/html"),
    ("GET", "/swarm-agent/dashboard/network"): Operation("Dashboard: networks and latency; runs diagnostics", "text/html"),
    ("GET", "/swarm-agent/dashboard/managers"): Operation("Dashboard: managers", "text/html"),
    ("GET", "/swarm-agent/dashboard/what-if"): Operation("Dashboard: simulated node failures", "text/html"),
    ("GET", "/swarm-agent/dashboard/time"): Operation("Dashboard: history of the last day", "text/html", query=("at", "minutes")),
    ("GET", "/swarm-agent/dashboard/plan"): Operation("Dashboard: preview an action", "text/html", query=("do", "service", "node", "replicas")),
    ("POST", "/swarm-agent/dashboard/do"): Operation("Dashboard: apply an action", takes="application/x-www-form-urlencoded", status=303),
    ("GET", "/swarm-agent/dashboard/assets/{id}"): Operation("Dashboard: static assets", "text/plain"),
    ("GET", "/swarm-agent/dashboard/events"): Operation("Dashboard: state index changes as server-sent events", "text/event-stream"),
    ("GET", "/swarm-agent/nodes/{id}/drain"): Operation("List a draining node's remaining tasks and what blocks them", a.DrainView),
    ("GET", "/swarm-agent/tasks/{id}/history"): Operation("List the tasks of the same slot, oldest first", list[a.PastTaskView]),
    ("GET", "/swarm-agent/tasks/{id}/story"): Operation("Deprecated: use /history", list[a.PastTaskView]),
    ("POST", "/swarm-agent/tasks/{id}/exec"): Operation("Create an exec instance in a task", Json, Json, status=201),
    ("POST", "/swarm-agent/tasks/{id}/exec/{exec}/start"): Operation("Start an exec instance and attach to it", STREAM, Json),
    ("POST", "/swarm-agent/tasks/{id}/exec/{exec}/resize"): Operation("Resize an exec instance's TTY", query=("h", "w")),
    ("GET", "/swarm-agent/tasks/{id}/exec/{exec}/json"): Operation("Inspect an exec instance", Json),
    ("GET", "/swarm-agent/nodes/{id}/engine/info"):
        Operation("Migration: get the system information of a node's engine", Json),
    ("GET", "/swarm-agent/nodes/{id}/engine/containers"):
        Operation("Migration: list a node's running containers", list[Json]),
    ("GET", "/swarm-agent/nodes/{id}/engine/networks"):
        Operation("Migration: list the networks of a node's engine", list[Json]),
    ("POST", "/swarm-agent/nodes/{id}/engine/leave"):
        Operation("Migration: make a node's engine leave Docker Swarm"),
    ("POST", "/swarm-agent/nodes/{id}/engine/secret-reader"):
        Operation("Migration: import the secret reader's image from a tar archive", Json),
    ("DELETE", "/swarm-agent/nodes/{id}/engine/secret-reader"):
        Operation("Migration: remove the secret reader's image", list[Json]),
    ("POST", "/swarm-agent/nodes/{id}/engine/secret-reader/attach"):
        Operation("Migration: stream the secret reader's output", STREAM, query=("container",)),
}  # fmt: skip
CALLS |= {
    (method, f"/swarm-agent/dry-run{path}"): call._replace(what=f"Dry run: {call.what}")
    for (method, path), call in CALLS.items()
    if call.dry_run
}
"""By method and path, every route of ``api.routes``."""


async def serve(backend: Backend, request: Request) -> Response:  # noqa: ARG001 - the same everywhere
    return json_response(document())


@functools.cache
def document() -> Json:
    types = [
        t
        for call in CALLS.values()
        for t in (call.takes, call.gives)
        if t is not None and not isinstance(t, str)
    ]
    shapes, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    schemas = iter(shapes)

    def content(of: Any) -> Json:
        media, schema = ("application/json", next(schemas)) if not isinstance(of, str) else (of, {})
        return {"content": {media: {"schema": schema}}}

    paths: dict[str, Json] = {}
    for (method, path), call in CALLS.items():
        operation: Json = {"summary": call.what, "parameters": _parameters(path, call)}
        if call.takes is not None:
            operation["requestBody"] = {"required": True, **content(call.takes)}
        answer = {"description": "Success", **(content(call.gives) if call.gives is not None else {})}
        operation["responses"] = {
            str(call.status): answer,
            "default": {"$ref": "#/components/responses/Error"},
        }
        paths.setdefault(path, {})[method.lower()] = operation
    error = {"type": "object", "properties": {"message": {"type": "string"}}, "required": ["message"]}
    whole: Json = {
        "openapi": "3.1.0",
        "info": {"title": "swarm-agent", "version": __version__, "description": _ABOUT},
        "servers": [{"url": "http://localhost/v1.41", "description": "The socket /run/swarm-agent/docker.sock; any version from v1.24 on"}],
        "paths": paths,
        "components": {
            "schemas": components,
            "responses": {"Error": {"description": "Error", "content": {"application/json": {"schema": error}}}},
        },
    }  # fmt: skip
    # there, a name can have a second meaning
    plain: Json = msgspec.json.decode(re.sub(r'(?<=\w)View"', '"', msgspec.json.encode(whole).decode()))
    return plain


def _parameters(path: str, call: Operation) -> list[Json]:
    text = {"type": "string"}
    inside = [
        {"name": name, "in": "path", "required": True, "schema": text}
        for name in re.findall(r"{(\w+)}", path)
    ]
    query = [{"name": name, "in": "query", "schema": text} for name in call.query]
    return [*inside, *query, *({"name": name, "in": "header", "schema": text} for name in call.headers)]
