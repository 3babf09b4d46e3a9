"""The stack ``shop`` under the real API, controllers and watcher, with a virtual clock and no agents."""

import asyncio
import json
from functools import partial

import h11
from msgspec.structs import replace

from swarm_agent.core.api.leader.execute import serve
from swarm_agent.core.api.router import Api
from swarm_agent.core.http.server import Request
from swarm_agent.core.objects import features
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import ContainerStatus
from swarm_agent.stacks.leader.watcher import DeploymentWatcher
from tests.lib.sim_cluster import service_spec
from tests.lib.sim_host import _serve
from tests.unit.core.api.backend_double import NODE_ID, BackendDouble, a_node

STACK = "/swarm-agent/stacks/shop"
GLOBAL, JOB = {"Global": {}}, {"ReplicatedJob": {}}
NOWHERE = "node.labels.zone == b"


class Refused(Exception):
    pass


def spec(image, *, replicas=1, restart="any", labels=None, where="", policy=None, **more):
    """The images ``exits:3`` and ``crashes:3`` end after 3 s, and ``slow:3`` starts then."""
    template = {"RestartPolicy": {"Condition": restart, "Delay": SECOND, **(policy or {})}}
    if where:
        template["Placement"] = {"Constraints": [where]}
    labels = {f"swarm-agent.{key}": value for key, value in (labels or {}).items()}
    labels["com.docker.stack.namespace"] = "shop"
    return service_spec("", replicas, image, Labels=labels, TaskTemplate=template, **more)


class Shop(BackendDouble):
    def __init__(self, loop):
        self.loop = loop
        super().__init__(None)
        self.api = Api(self)
        self.behaves_as = {}  # by image, or by image and slot
        self.set_node(feature_level=features.CURRENT)
        watcher = DeploymentWatcher(self.store, self.propose, partial(serve, self), self.now)
        self.watcher = loop.create_task(watcher.run())

    def now(self):
        return 1_700_000_000 * SECOND + round(self.loop.time() * SECOND)

    def set_node(self, id_=NODE_ID, **fields):
        self.put(replace(self.store.nodes.get(id_) or a_node(id_, id_), **fields))

    def sleep(self, seconds):
        self.loop.run_until_complete(self._sleep(seconds))

    async def _sleep(self, seconds):
        for _ in range(seconds):
            await asyncio.sleep(0.5)
            while True:
                while groups := self.controllers.run(self.now()):
                    await self.propose(groups)
                active = (t for t in self.store.tasks.all() if t.node_id and not t.status.state.terminal)
                if not (reports := [replace(t, status=new) for t in active if (new := self._advance(t))]):
                    break
                self.put(*reports)
            await asyncio.sleep(0.5)

    def _advance(self, task):
        """Return the status that the task's node would report next, if any."""
        now = self.now()
        report = partial(replace, task.status, timestamp=now, container=ContainerStatus(container_id=task.id))
        if task.desired_state > TaskState.COMPLETE:
            return report(state=TaskState.SHUTDOWN, finished_at=now)
        image = self.get_image(task)
        kind, seconds = (self.behaves_as.get((image, task.slot)) or self.behaves_as.get(image, image)).split(
            ":"
        )
        is_due = now >= task.status.timestamp + int(seconds) * SECOND
        if task.status.state < (state := min(task.desired_state, TaskState.STARTING)):
            return report(state=state, message=state.word, err="")
        if task.status.state == TaskState.STARTING and (is_due or kind != "slow"):
            return report(state=TaskState.RUNNING, started_at=now)
        if task.status.state != TaskState.RUNNING or not is_due or kind not in ("exits", "crashes"):
            is_asked = task.status.ran_for < task.monitor
            return replace(task.status, ran_for=task.monitor) if is_asked else None
        if kind == "exits":
            return report(state=TaskState.COMPLETE, finished_at=now, message_code=Cause.FINISHED.value)
        return report(state=TaskState.FAILED, finished_at=now, err="task: non-zero exit (3)")

    def call(self, method, target, body=None):
        head = h11.Request(method=method, target=target, headers=[("Host", "swarm")])
        request = Request(head, None, b"" if body is None else json.dumps(body).encode())
        status, content = self.loop.run_until_complete(_serve(self, request))
        if status >= 400:
            raise Refused(json.loads(content)["message"])
        return json.loads(content or "null")

    def deploy(self, *, guarded=False, retry=False, **services):
        """Return the change. A service is a ``spec``, or only its image."""
        specs = [
            (spec(one) if isinstance(one, str) else one) | {"Name": f"shop_{name}"}
            for name, one in services.items()
        ]
        self.sleep(1)
        body = {"Spec": {"Services": specs}, "RollbackOnFailure": guarded, "Prune": True, "Retry": retry}
        return self.call("POST", f"{STACK}/deploy", body)["Change"]

    def read(self, change):
        return self.call("GET", f"{STACK}?change={change}")["Outcome"]

    def wait(self, change):
        """Return the outcome, with the ``Seconds`` that it took."""
        for seconds in range(200):
            if (outcome := self.read(change))["State"] != "pending":
                return outcome | {"Seconds": seconds}
            self.sleep(1)
        raise AssertionError(outcome)

    def release(self, **options):
        return self.wait(self.deploy(**options))["State"]

    def preview(self, **body):
        return self.call("POST", f"{STACK}/rollback", {"DryRun": True, **body})

    def roll_back(self):
        return self.wait(self.call("POST", f"{STACK}/rollback", {})["Change"])["State"]

    def control(self, action, **body):
        return self.call("POST", "/swarm-agent/services/control", {"Action": action, "Stack": "shop", **body})

    def scale(self, **counts):
        self.control("scale", Replicas={f"shop_{name}": count for name, count in counts.items()})

    def update(self, name, wanted, query=""):
        target = f"/services/shop_{name}/update?version={self.get_service(name).version}{query}"
        self.call("POST", target, wanted | {"Name": f"shop_{name}"})

    def get_service(self, name):
        return next(self.store.services.by("name", f"shop_{name}"))

    def get_image(self, task):
        return self.store.revisions.get(task.revision_id).template.container_spec.image

    def get_result(self, name="web", index=-1):
        return self.store.stacks.get("shop").deployments[index].services[f"shop_{name}"].result

    def list_running(self):
        return sorted(self.get_image(task) for task in self.store.tasks.all() if task.ready)

    def list_history(self, key="Result"):
        return [one[key] for one in self.call("GET", STACK)["Deployments"]]

    def list_warnings(self):
        return [text for one in self.call("GET", STACK)["Services"] for text in one["Warnings"]]
