"""Two swarms on three engines, in virtual time. Every change checks that no volume has two writers."""

import base64
import contextlib
import hashlib
import io
import json
import marshal
from urllib.parse import parse_qs

from swarm_agent.takeover import specs
from swarm_agent.takeover.client import SwarmApi, SwarmApiError, Waiter
from swarm_agent.takeover.groups import TakeoverOptions
from swarm_agent.takeover.session import TakeoverSession
from swarm_agent.takeover.snapshot import READER, SERVICE_ID
from swarm_agent.takeover.steps import run_step

HOSTS = "123"
PASSWORD = b"sword\0fish\n"
STOP_S = 4
CRASH = "sha256:bad"


class Killed(BaseException):
    pass


def clone(value):
    return marshal.loads(marshal.dumps(value))


def frame(data):
    return b"\1\0\0\0" + len(data).to_bytes(4) + data


def make_spec(name, replicas=2, networks=(), ports=(), constraints=(), **container):
    return {
        "Name": name,
        "Labels": {specs.STACK: name.partition("_")[0]},
        "Mode": {"Replicated": {"Replicas": replicas}} if isinstance(replicas, int) else {replicas: {}},
        "EndpointSpec": {"Ports": list(ports)},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "sha256:1", **container},
            "Networks": [{"Target": network} for network in networks],
            "Placement": {"Constraints": list(constraints)} if constraints else {},
        },
    }


def mount(source, **more):
    return [{"Type": "volume", "Source": source, "Target": "/data", **more}]


class FakeSwarm(SwarmApi):
    """Forgets a task before its container has stopped, as Docker does when a node is slow.

    As in Docker, any update replaces ``PreviousSpec``, clears ``UpdateStatus`` and replaces outdated tasks.
    The image CRASH fails. A task with the label "needs" fails unless that service runs in the same swarm.
    """

    def __init__(self, name, world):
        super().__init__(name, None, Waiter(20, world.get_time, world.sleep))
        self.world, self.tasks, self.stop_times = world, [], {}
        self.broken, self.crashing = set(), set()  # services whose new tasks never start, or fail
        self.objects = {kind: {} for kind in ("swarm", "nodes", "services", "networks", "secrets", "configs")}
        self.add("swarm", "", {})["ID"] = name
        for host in HOSTS:
            node = self.add("nodes", name + host, {"Role": "manager", "Availability": "active"})
            node["Status"] = {"State": "ready", "Addr": f"192.0.2.{host}"}
            node["Description"] = {"Hostname": f"host{host}", "Platform": {"OS": "linux"}}

    def add(self, kind, id_, spec):
        item = {"ID": id_, "Spec": spec, "Version": {"Index": 1}}
        if kind == "networks":
            item = {"Id": id_, "Scope": "swarm", "Driver": "overlay", **spec}
        self.objects[kind][id_] = item
        if kind == "services":
            first = 30005 if self.name == "old" else 30000
            item["Endpoint"] = {"Ports": [{"PublishedPort": first, **p} for p in specs.list_ports(spec)]}
            self.schedule(id_)
        return item

    def deploy(self, spec):
        self.add("services", spec["Name"], spec)

    def schedule(self, id_):
        spec = self.objects["services"].get(id_, {}).get("Spec") or make_spec(id_, 0)
        nodes = sorted((self.name + host for host in HOSTS), reverse=self.name == "old")
        for match in map(specs.NODE_ID.fullmatch, specs.list_constraints(spec)):
            nodes = [node for node in nodes if (node == match[2]) == (match[1] == "==")]
        count = specs.get_replicas(spec)
        if count is None:
            count = "swarm-agent.schedule" not in spec.get("Labels", {})
        slots = dict.fromkeys(range(1, count + 1), nodes)
        if "Global" in spec["Mode"]:  # its data belongs to the host
            slots = {int(node[-1]): [node] for node in nodes}
        for task in self.list_tasks(id_):
            outdated = task["Spec"]["ContainerSpec"] != specs.get_container(spec)
            if task["Slot"] not in slots or task["NodeID"] not in nodes or outdated:
                self.tasks.remove(task)
                self.world.stopping.append((self.world.time + self.stop_times.get(id_, STOP_S), task))
        for slot, nodes in slots.items():
            if nodes and all(task["Slot"] != slot for task in self.list_tasks(id_)):
                self.start(id_, spec, slot, min(nodes, key=[t["NodeID"] for t in self.list_tasks(id_)].count))
        if value := spec.get("Labels", {}).get(specs.HANDOVER):
            for node, item in self.objects["nodes"].items():
                state = "serving" if value == "all" or node in value else "standby"
                item["Description"].setdefault("PortHandover", {})[id_] = {"State": state}

    def start(self, id_, spec, slot, node):
        world = self.world
        if specs.is_writer(spec):
            assert all((t["ServiceID"], t["Slot"]) != (id_, slot) for t in world.list_alive()), "two writers"
            assert world.data.setdefault((id_, slot), node[-1]) == node[-1], "started without its data"
        state = "complete" if specs.is_job(spec) else "running"
        status = {
            "State": "starting" if id_ in self.broken else state,
            "ContainerStatus": {"ContainerID": "c"},
        }
        container = specs.get_container(spec)
        needs = container.get("Labels", {}).get("needs")
        if id_ in self.crashing or container["Image"] == CRASH or (needs and not self.is_running(needs)):
            state, status["State"] = "shutdown", "failed"
        task = {
            "ID": str(len(world.started)),
            "ServiceID": id_,
            "Slot": slot,
            "NodeID": node,
            "CreatedAt": "",
            "Spec": clone(spec["TaskTemplate"]),
        }
        self.tasks.append({**task, "DesiredState": state, "Status": status})
        world.started.append(id_)

    def is_running(self, id_):
        return any(task["Status"]["State"] == "running" for task in self.list_tasks(id_))

    def fail(self, task, *, restart):
        """``restart``: whether the restart policy has a replacement waiting."""
        task["DesiredState"], task["Status"]["State"] = "shutdown", "failed"
        if restart:
            self.tasks.append(task | {"ID": "next", "DesiredState": "ready", "Status": {"State": "ready"}})

    def pause_update(self, id_):
        """The state after an update to a crashing image has replaced the first task."""
        service = self.objects["services"][id_]
        service.update(PreviousSpec=clone(service["Spec"]), UpdateStatus={"State": "paused"})
        specs.get_container(service["Spec"])["Image"] = CRASH
        first = self.list_tasks(id_)[0]
        first["Spec"] = clone(service["Spec"]["TaskTemplate"])
        self.fail(first, restart=True)

    def list_tasks(self, *ids):
        return [task for task in self.tasks if task["ServiceID"] in ids]

    @contextlib.contextmanager
    def open(self, *_):
        refs = specs.get_container(self.world.old.objects["services"][READER]["Spec"])["Secrets"]
        digest, data = hashlib.sha256(PASSWORD).hexdigest(), base64.b64encode(PASSWORD).decode()
        yield io.BytesIO(frame("".join(f"secret {digest}  {r['SecretID']} {data}\n" for r in refs).encode()))

    def send(self, method, path, body=None):
        if self.world.killed:
            raise Killed
        path, _, query = path.partition("?")
        query = {key: values[0] for key, values in parse_qs(query).items()} if query else {}
        response = clone(self.route(method, path.split("/")[1:], query, clone(body)))
        if method != "GET":
            self.world.after_write()
        return response

    def route(self, method, parts, query, body):
        response = None
        match parts:
            case ["info"] if self.name == "new":
                response = {"Swarm": {"ControlAvailable": True, "FeatureLevel": 5}}
            case ["info"]:
                response = self.world.call_engine("1", "info")
            case ["tasks"]:
                filters = json.loads(query.get("filters", "{}"))
                response = self.list_tasks(*filters.get("service", [""])) if filters else self.tasks
            case ["swarm-agent", "logins" | "volumes" as kind]:
                response = self.world.volumes if kind == "volumes" else []
            case ["swarm-agent", "nodes", node, "engine", what]:
                response = self.world.call_engine(node[-1], what)
            case ["swarm-agent", kind, id_, "versions"]:
                data = base64.b64decode(self.objects[kind][id_]["Spec"]["Data"])
                response = [{"Current": True, "Digest": f"sha256:{hashlib.sha256(data).hexdigest()}"}]
            case ["swarm", *_]:
                response = self.access(method, "swarm", "", query, body)
            case [kind]:
                response = list(self.objects[kind].values())
            case [kind, "create"]:
                assert body["Name"] not in [i.get("Spec", i)["Name"] for i in self.objects[kind].values()]
                self.add(kind, query.get("id", body["Name"]), body)
            case [kind, id_, *_]:
                response = self.access(method, kind, id_, query, body)
        return response

    def access(self, method, kind, id_, query, body):
        if (item := self.objects[kind].get(id_)) is None:
            raise SwarmApiError(404, "not found")
        if method == "DELETE":
            del self.objects[kind][id_]
        elif method == "POST":
            if int(query["version"]) != item["Version"]["Index"]:
                raise SwarmApiError(500, "update out of sequence")
            if kind == "services":
                item.update(PreviousSpec=item["Spec"], UpdateStatus=None)
            item.update(Spec=body, Version={"Index": item["Version"]["Index"] + 1})
        if method != "GET" and kind == "services":
            self.schedule(id_)
        return item


class World:
    def __init__(self):
        self.time, self.writes, self.killed, self.faults = 0, 0, False, {}
        self.stopping, self.started, self.data, self.left = [], [], {}, set()
        self.volumes, self.log, self.watchers = [], [], []
        self.old, self.new = FakeSwarm("old", self), FakeSwarm("new", self)

    def get_time(self):
        return self.time

    def sleep(self, _):
        self.time += 3
        for watcher in self.watchers:
            watcher()

    def list_alive(self):
        return [*self.old.tasks, *self.new.tasks, *(task for end, task in self.stopping if end > self.time)]

    def call_engine(self, host, what):
        if what == "leave":
            self.left.add(host)
        if what == "containers":
            tasks = (task for task in self.list_alive() if task["NodeID"][-1] == host)
            return [
                {"Labels": {SERVICE_ID: t["ServiceID"], "com.docker.swarm.node.id": t["NodeID"]}}
                for t in tasks
            ]
        state = "inactive" if host in self.left else "active"
        info = {"Swarm": {"NodeID": f"old{host}", "LocalNodeState": state, "ControlAvailable": not self.left}}
        return {"info": info, "secret-reader": {"status": "sha256:2"}}.get(what, [])

    def after_write(self):
        if "site" in self.old.objects["services"]:
            for node in self.new.objects["nodes"].values():
                standby = node["Description"].get("PortHandover", {}).get("site") != {"State": "serving"}
                tasks = (self.old if standby else self.new).list_tasks("site")
                assert any(task["Status"]["State"] == "running" for task in tasks), "a port has no task"
        self.writes += 1
        if fault := self.faults.pop(self.writes, None):
            fault(self)

    def attempt(self, step, **options):
        self.killed = False
        return run_step(
            TakeoverSession(self.old, self.new, TakeoverOptions(**options), self.log.append), step
        )

    def run(self, *steps, **options):
        for step in steps:
            result = self.attempt(step, **options)
            assert "Error" not in result
        return result
