"""The core's table of routes. A call that is in no table goes to the engine, and is for admins.

Each row has where the call runs, who may make it, its handler, and its description for the OpenAPI document.
``routing.ApiRoute`` explains the columns. ``docs/reference/routes.md`` is generated from all tables.

To add an API endpoint:

1. Add a row to ``ROUTES`` in ``api/routes.py`` of the core or the feature. It names who serves the route
   (``NODE``, ``MANAGER`` or ``LEADER``), its access class, its handler and its schemas. A new module needs a
   ``ManagerModule`` line there. ``core/api/openapi.py`` builds the OpenAPI document from these rows.
2. For a read, add a handler in the feature's ``api``, ``core/api/docker`` or ``core/api/native``. It takes a
   ``Reader``, or the whole ``Backend`` if only admins may call it. The response's schema is a struct beside
   the handler. Only ``core/api/views.py`` and its siblings build Docker's JSON.
3. For a write, add a handler ``parse_NAME`` there that returns a command. Refuse a new command until the
   upgrade is complete, because the leader may not know it. Define it in ``core/objects/commands.py``, add it
   to ``AnyCommand``, and map it to a function in ``COMMANDS``, which is in the feature's ``api/commands.py``
   or in ``core/api/leader/execute.py``. Use ``write_spec`` for a versioned update and ``write_until`` to
   retry on conflicts. Call ``set_result`` first, for repeated requests. Raise errors from
   ``core/objects/errors.py``, or ``HttpError`` where Docker has no gRPC prefix.
4. Add any new dependency to the narrowest protocol in ``core/api/backend.py``, to ``Daemon`` and to
   ``tests/unit/core/api/backend_double.py``. A new member of ``Reader`` also needs a filter in
   ``ScopedBackend``. A feature gets its own objects from ``backend.manager.parts`` instead, or through a
   filter like those in ``diagnostics/api/scoped_parts.py`` if other roles than admin may read them.
5. Test it in ``tests/unit/core/api`` or with its feature, and list a leader's POST route in
   ``test_dry_run.py``. Give an extension a ``swarmctl`` command, whose requests go into ``shared/client`` if
   a module needs them too, and regenerate the reference.
"""

from __future__ import annotations

from swarm_agent.core.api.docker import attach, containers, events, info, networks, swarm
from swarm_agent.core.api.native import host_shutdown, restarts
from swarm_agent.core.api.routing import (
    ADMIN,
    DEPLOYER,
    ENGINE,
    LEADER,
    MANAGER,
    NODE,
    RELEASER,
    VIEWER,
    VIEWER_OF_ALL,
    ManagerModule,
    route,
)
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import specs

CONFIGS = ManagerModule("core.api.docker.secrets:CONFIGS")
SECRETS = ManagerModule("core.api.docker.secrets:SECRETS")
answers = ManagerModule("core.api.answers")
audit = ManagerModule("core.api.native.audit")
audit_log = ManagerModule("core.manager.audit")
drafts = ManagerModule("core.api.drafts.requests")
logins = ManagerModule("core.api.native.logins")
logs = ManagerModule("core.api.docker.logs")
nodes = ManagerModule("core.api.docker.nodes")
openapi = ManagerModule("core.api.openapi")
revisions = ManagerModule("core.api.native.revisions")
services = ManagerModule("core.api.docker.services")
task_exec = ManagerModule("core.api.native.task_exec")
task_forward = ManagerModule("core.api.native.task_forward")
tasks = ManagerModule("core.api.docker.tasks")

LIST = ("filters",)
VERSION = ("version",)
IMPORT = ("id",)
REPLACE = ("replace",)
LOGIN = ("X-Registry-Auth",)
LOGS = ("follow", "stdout", "stderr", "since", "until", "timestamps", "tail", "details")
STREAM = "application/vnd.docker.raw-stream"

ROUTES = (
    # Docker's
    route(NODE, VIEWER, "GET /_ping", info.ping,
          "Ping the engine; the Swarm header has the node's state and role", "text/plain"),
    route(NODE, VIEWER, "HEAD /_ping", info.ping,
          "Ping the engine, without a response body"),
    route(NODE, VIEWER, "GET /info", info.info,
          "Get system information and swarm membership", Json),
    route(NODE, VIEWER, "GET /events", events.events,
          "Stream engine events and, on managers, swarm events as JSON lines", "application/json",
          query=("since", "until", "filters")),
    route(NODE, ADMIN, "POST /swarm/init", swarm.init,
          "Initialize a swarm; returns the node's id", str, takes=specs.InitRequest),
    route(NODE, ADMIN, "POST /swarm/join", swarm.join,
          "Join a swarm", answers.WarnedView, takes=specs.JoinRequest),
    route(NODE, ADMIN, "POST /swarm/leave", swarm.leave,
          "Leave the swarm", query=("force",)),
    route(NODE, ADMIN, "POST /swarm/unlock", swarm.unlock,
          "Unlock a manager that has restarted", takes=specs.UnlockRequest),
    route(MANAGER, VIEWER, "GET /swarm", swarm.inspect,
          "Inspect the swarm; the join tokens need an admin, and noTokens omits them", answers.SwarmView,
          query=("noTokens",)),
    route(MANAGER, ADMIN, "GET /swarm/unlockkey", swarm.unlock_key,
          "Get the unlock key", answers.UnlockKeyView),
    route(LEADER, ADMIN, "POST /swarm/update", swarm.parse_update,
          "Update the swarm", answers.WarnedView, takes=specs.ClusterSpec,
          query=(*VERSION, "rotateWorkerToken", "rotateManagerToken", "rotateManagerUnlockKey"),
          dry_run=True),
    route(MANAGER, VIEWER, "GET /nodes", nodes.list_,
          "List nodes", [answers.NodeView], query=LIST),
    route(MANAGER, VIEWER, "GET /nodes/{id}", nodes.inspect,
          "Inspect a node", answers.NodeView),
    route(LEADER, ADMIN, "POST /nodes/{id}/update", nodes.parse_update,
          "Update a node's role, availability or labels", takes=specs.NodeSpec,
          query=(*VERSION, "force"), dry_run=True),
    route(LEADER, ADMIN, "DELETE /nodes/{id}", nodes.parse_remove,
          "Remove a node", query=("force",), dry_run=True),
    route(MANAGER, VIEWER, "GET /services", services.list_,
          "List services", [answers.ServiceView], query=(*LIST, "status")),
    route(LEADER, DEPLOYER, "POST /services/create", services.parse_create,
          "Create a service", answers.CreatedView, takes=specs.ServiceSpec,
          query=(*IMPORT, *REPLACE, "startable", "force"), status=201, headers=LOGIN, dry_run=True),
    route(MANAGER, VIEWER, "GET /services/{id}", services.inspect,
          "Inspect a service", answers.ServiceView, query=("insertDefaults",)),
    route(LEADER, RELEASER, "POST /services/{id}/update", services.parse_update,
          "Update or roll back a service", answers.WarnedView, takes=specs.ServiceSpec,
          query=(*VERSION, "registryAuthFrom", "rollback", *REPLACE, "startable", "force"), headers=LOGIN,
          dry_run=True),
    route(LEADER, DEPLOYER, "DELETE /services/{id}", services.parse_remove,
          "Remove a service", query=("keepVolumes", "force"), dry_run=True),
    route(MANAGER, VIEWER, "GET /services/{id}/logs", logs.of_service,
          "Get service logs", STREAM, query=LOGS),
    route(MANAGER, VIEWER, "GET /tasks", tasks.list_,
          "List tasks", [answers.TaskView], query=LIST),
    route(MANAGER, VIEWER, "GET /tasks/{id}", tasks.inspect,
          "Inspect a task", answers.TaskView),
    route(MANAGER, VIEWER, "GET /tasks/{id}/logs", logs.of_task,
          "Get task logs", STREAM, query=LOGS),
    route(MANAGER, VIEWER, "GET /secrets", SECRETS.list_,
          "List secrets", [answers.SecretView], query=LIST),
    route(LEADER, DEPLOYER, "POST /secrets/create", SECRETS.parse_create,
          "Create a secret", answers.CreatedView, takes=specs.SecretSpec, query=IMPORT, status=201,
          dry_run=True),
    route(MANAGER, VIEWER, "GET /secrets/{id}", SECRETS.inspect,
          "Inspect a secret, without its data", answers.SecretView),
    route(LEADER, DEPLOYER, "DELETE /secrets/{id}", SECRETS.parse_remove,
          "Remove a secret", status=204, dry_run=True),
    route(LEADER, DEPLOYER, "POST /secrets/{id}/update", SECRETS.parse_update,
          "Update a secret's labels", takes=specs.SecretSpec, query=VERSION, dry_run=True),
    route(LEADER, DEPLOYER, "POST /swarm-agent/secrets/{id}/versions", SECRETS.parse_add_version,
          "Add a version; services that track the secret are updated", answers.NumberedView,
          takes=openapi.ContentRequest, status=201, dry_run=True),
    route(MANAGER, VIEWER, "GET /configs", CONFIGS.list_,
          "List configs", [answers.ConfigView], query=LIST),
    route(LEADER, DEPLOYER, "POST /configs/create", CONFIGS.parse_create,
          "Create a config", answers.CreatedView, takes=specs.ConfigSpec, query=IMPORT, status=201,
          dry_run=True),
    route(MANAGER, VIEWER, "GET /configs/{id}", CONFIGS.inspect,
          "Inspect a config", answers.ConfigView),
    route(LEADER, DEPLOYER, "DELETE /configs/{id}", CONFIGS.parse_remove,
          "Remove a config", status=204, dry_run=True),
    route(LEADER, DEPLOYER, "POST /configs/{id}/update", CONFIGS.parse_update,
          "Update a config's labels", takes=specs.ConfigSpec, query=VERSION, dry_run=True),
    route(LEADER, DEPLOYER, "POST /swarm-agent/configs/{id}/versions", CONFIGS.parse_add_version,
          "Add a version; services that track the config are updated", answers.NumberedView,
          takes=openapi.ContentRequest, status=201, dry_run=True),
    route(ENGINE, ADMIN, "GET /containers/json", containers.list_,
          "List containers", [Json], query=("all", "limit", "size", "filters")),
    route(ENGINE, ADMIN, "POST /containers/create", attach.create,
          "Create a container, optionally on attachable swarm networks", Json, takes=Json,
          query=("name", "platform"), status=201),
    route(ENGINE, ADMIN, "GET /containers/{id}/json", containers.inspect,
          "Inspect a container", Json),
    route(ENGINE, ADMIN, "POST /containers/{id}/start", attach.start,
          "Start a container", query=("detachKeys",), status=204),
    route(ENGINE, ADMIN, "POST /containers/{id}/restart", attach.start,
          "Restart a container", query=("signal", "t"), status=204),
    route(ENGINE, ADMIN, "POST /containers/{id}/stop", attach.change,
          "Stop a container", query=("signal", "t"), status=204),
    route(ENGINE, ADMIN, "POST /containers/{id}/kill", attach.change,
          "Signal a container", query=("signal",), status=204),
    route(ENGINE, ADMIN, "POST /containers/{id}/rename", attach.change,
          "Rename a container", query=("name",), status=204),
    route(ENGINE, ADMIN, "DELETE /containers/{id}", attach.change,
          "Remove a container", query=("v", "force", "link"), status=204),
    route(ENGINE, ADMIN, "POST /networks/{id}/connect", attach.connect,
          "Connect a container", takes=Json),
    route(ENGINE, ADMIN, "POST /networks/{id}/disconnect", attach.disconnect,
          "Disconnect a container", takes=Json),
    route(NODE, VIEWER, "GET /networks", networks.list_,
          "List swarm and local networks", [answers.AnyNetworkView], query=LIST),
    route(NODE, DEPLOYER, "POST /networks/create", networks.create,
          "Create a network", answers.NetworkCreatedView, takes=specs.NetworkCreate, query=IMPORT, status=201,
          dry_run=networks.parse_create),
    route(NODE, ADMIN, "POST /networks/prune", networks.prune,
          "Remove unused networks", answers.PrunedView, query=LIST),
    route(NODE, VIEWER, "GET /networks/{id}", networks.inspect,
          "Inspect a network", answers.AnyNetworkView, query=("verbose", "scope")),
    route(NODE, DEPLOYER, "DELETE /networks/{id}", networks.remove,
          "Remove a network", status=204, dry_run=networks.parse_remove),
    # our own, for what the docker command has no verb for
    route(NODE, VIEWER, "GET /swarm-agent/openapi.json", openapi.serve,
          "Get the OpenAPI document", Json),
    route(NODE, ADMIN, "POST /swarm-agent/log-level", info.log_level,
          "Change the agent's log level until it restarts", takes=info.LogLevel),
    route(NODE, ADMIN, "POST /swarm-agent/announce-restart", restarts.announce,
          "Wait at most the given seconds for this node's agent to restart, and extend the leases meanwhile",
          query=("seconds",)),
    route(NODE, ADMIN, "POST /swarm-agent/prepare-shutdown", host_shutdown.stop_tasks,
          "Stop this node's tasks and send its last snapshots. Refused unless the host is shutting down",
          "text/plain"),
    route(LEADER, ADMIN, "POST /swarm-agent/rebalance", revisions.parse_rebalance,
          "Preview a rebalance, or start it with Apply", answers.MovesView, takes=openapi.RebalanceRequest),
    route(MANAGER, VIEWER, "GET /swarm-agent/services/{id}/revisions", revisions.list_,
          "List a service's revisions, newest first", [answers.RevisionView]),
    route(LEADER, RELEASER, "POST /swarm-agent/services/{id}/rollback", revisions.parse_roll_back,
          "Roll back to a revision", answers.WarnedView, query=("to", "force"), dry_run=True),
    route(LEADER, RELEASER, "POST /swarm-agent/services/{id}/registry-auth", revisions.parse_registry_auth,
          "Replace only the service's registry credentials", answers.ChangedView, headers=LOGIN,
          dry_run=True),
    route(LEADER, DEPLOYER, "POST /swarm-agent/services/{id}/pause", revisions.parse_pause,
          "Pause a rolling update; the next update resumes it"),
    route(LEADER, RELEASER, "POST /swarm-agent/services/{id}/retry", revisions.parse_retry,
          "Retry failed tasks without waiting", answers.RetriedView),
    route(LEADER, RELEASER, "POST /swarm-agent/services/{id}/run", revisions.parse_run,
          "Run a job now", answers.JobStartedView, query=("force",), dry_run=True),
    route(MANAGER, VIEWER_OF_ALL, "GET /swarm-agent/encryption", swarm.inspect_encryption,
          "Get whether all traffic between nodes is encrypted", answers.EncryptionView),
    route(MANAGER, ADMIN, "GET /swarm-agent/logins", logins.list_,
          "List registry logins", [answers.LoginView]),
    route(LEADER, ADMIN, "POST /swarm-agent/logins", logins.parse_set,
          "Store registry credentials", answers.LoggedInView, takes=logins.LoginRequest, dry_run=True),
    route(LEADER, ADMIN, "DELETE /swarm-agent/logins/{id}", logins.parse_remove,
          "Remove registry credentials", status=204),
    route(LEADER, VIEWER, "PUT /swarm-agent/drafts/{id}", drafts.parse_open,
          "Open a draft, unless it is open", answers.OpenedDraftView, query=("simulate",)),
    route(LEADER, VIEWER, "DELETE /swarm-agent/drafts/{id}", drafts.parse_discard,
          "Discard a draft", status=204),
    *(route(LEADER, VIEWER, f"{method} /swarm-agent/drafts/{{id}}/{{path}}", drafts.parse_request,
            "Make a request in a draft; it needs its usual role", Json, headers=LOGIN)
      for method in ("GET", "POST", "PUT", "DELETE")),
    route(MANAGER, VIEWER_OF_ALL, "GET /swarm-agent/audit", audit.list_,
          "Get the last 1,000 audit log entries, oldest first", [audit_log.AuditEntry]),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/tasks/{id}/exec", task_exec.create,
          "Create an exec instance in a task", Json, takes=Json, status=201),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/tasks/{id}/exec/{exec}/start", task_exec.start,
          "Start an exec instance and attach to it", STREAM, takes=Json),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/tasks/{id}/exec/{exec}/resize", task_exec.resize,
          "Resize an exec instance's TTY", query=("h", "w")),
    route(MANAGER, DEPLOYER, "GET /swarm-agent/tasks/{id}/exec/{exec}/json", task_exec.inspect,
          "Inspect an exec instance", Json),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/tasks/{id}/forward", task_forward.forward,
          "Connect to a task's TCP port; without Upgrade, only check the request", STREAM, query=("port",)),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/forward", task_forward.multiplex,
          "Carry many connections to tasks' TCP ports; each is checked like a single one", STREAM),
)  # fmt: skip
