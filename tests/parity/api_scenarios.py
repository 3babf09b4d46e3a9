"""Scenarios that start no containers: specs, errors, filters and cluster events."""

import json
import time

from tests.parity.normalise import Unordered
from tests.parity.session import SECOND, build_overlay, build_service, encode_filters, wait_for

NOWHERE = {"Placement": {"Constraints": ["node.labels.missing==1"]}}
DATA = "aGVsbG8K"


def _ports(*ports, **more):
    return {"EndpointSpec": {"Ports": list(ports), **more}}


SPECS = {
    "minimal": {},
    "no-mode": {"Mode": {}, "task": NOWHERE},
    "global": {"Mode": {"Global": {}}, "task": NOWHERE},
    "job": {"Mode": {"ReplicatedJob": {"MaxConcurrent": 2}}, "task": NOWHERE},
    "global-job": {"Mode": {"GlobalJob": {}}, "task": NOWHERE},
    "restart-delay": {"task": {"RestartPolicy": {"Delay": SECOND}}},
    "restart-condition": {"task": {"RestartPolicy": {"Condition": "on-failure", "Window": SECOND}}},
    "partial-update": {"UpdateConfig": {"Delay": SECOND}, "RollbackConfig": {"Order": "start-first"}},
    "empty-sections": {
        "container": {"DNSConfig": {}, "Privileges": {}, "Healthcheck": {}},
        "task": {"Resources": {}, "RestartPolicy": {}, "Placement": {}, "LogDriver": {}},
        "UpdateConfig": {},
        "EndpointSpec": {},
    },
    "zeros": {
        "container": {"Env": [], "Labels": {}, "User": "", "TTY": False, "Init": False, "StopGracePeriod": 0},
        "task": {"Resources": {"Limits": {"NanoCPUs": 0}}, "Placement": {"MaxReplicas": 0}, "Networks": []},
        "UpdateConfig": {"Delay": 0, "Monitor": 0},
    },
    "mounts": {
        "container": {
            "Mounts": [
                {"Source": "/a", "Target": "/a"},
                {"Type": "bind", "Source": "/b", "Target": "/b", "BindOptions": {}},
                {"Type": "volume", "Target": "/c", "VolumeOptions": {"DriverConfig": {"Name": "local"}}},
                {"Type": "tmpfs", "Target": "/d", "TmpfsOptions": {"Mode": 0o700}},
            ],
            "Ulimits": [{"Name": "core"}],
            "Privileges": {"SELinuxContext": {"Disable": True}, "Seccomp": {"Mode": "default"}},
        }
    },
    "ports": _ports(
        {"TargetPort": 80, "PublishedPort": 8080, "Name": "web"},
        {"TargetPort": 53, "Protocol": "udp", "PublishMode": "host"},
    ),
    "network": {"task": {"Networks": [{"Target": "front", "Aliases": ["www"]}]}},
    "dnsrr": {"task": {"Networks": [{"Target": "front"}]}, "EndpointSpec": {"Mode": "dnsrr"}},
}
INVALID_SPECS = {
    "duplicate name": {"Name": "minimal"},
    "invalid name": {"Name": "a b"},
    "long name": {"Name": "n" * 64},
    "no container": {"TaskTemplate": {}},
    "no image": {"container": {"Image": ""}},
    "invalid image": {"container": {"Image": "UPPER"}},
    "two modes": {"Mode": {"Global": {}, "Replicated": {}}},
    "job with update config": {"Mode": {"GlobalJob": {}}, "UpdateConfig": {}},
    "invalid condition": {"task": {"RestartPolicy": {"Condition": "often"}}},
    "negative delay": {"task": {"RestartPolicy": {"Delay": -1}}},
    "invalid order": {"UpdateConfig": {"Order": "random"}},
    "invalid failure action": {"UpdateConfig": {"FailureAction": "panic"}},
    "invalid ratio": {"UpdateConfig": {"MaxFailureRatio": 2}},
    "invalid constraint": {"task": {"Placement": {"Constraints": ["node.role"]}}},
    "tiny memory": {"task": {"Resources": {"Limits": {"MemoryBytes": 1}}}},
    "tiny cpu": {"task": {"Resources": {"Limits": {"NanoCPUs": 1}}}},
    "unknown network": {"task": {"Networks": [{"Target": "missing"}]}},
    "ingress network": {"task": {"Networks": [{"Target": "ingress"}]}},
    "unknown secret": {
        "container": {"Secrets": [{"SecretID": "x", "SecretName": "x", "File": {"Name": "x"}}]}
    },
    "duplicate mount": {"container": {"Mounts": [{"Type": "tmpfs", "Target": "/a"}] * 2}},
    "relative mount": {"container": {"Mounts": [{"Type": "tmpfs", "Target": "a"}]}},
    "short health interval": {"container": {"Healthcheck": {"Interval": 1}}},
    "port in use": _ports({"TargetPort": 80, "PublishedPort": 8080}),
    "duplicate port": _ports(*[{"TargetPort": 80, "PublishedPort": 8081}] * 2),
    "dnsrr with ingress": _ports({"TargetPort": 80}, Mode="dnsrr"),
    "invalid endpoint mode": _ports(Mode="other"),
}


def services(session):
    get = session.manager.get
    session.create("networks", build_overlay("front"))
    session.names[get("/networks/ingress")["Id"]] = "ingress"
    for name, spec in SPECS.items():
        session.call(f"create {name}", "POST", "/services/create", build_service(name, **spec))
    session.watch("list", lambda: {s["Spec"]["Name"]: s for s in get("/services?status=true")})
    for name in ("minimal", "job", "restart-condition", "partial-update", "empty-sections"):
        path = f"/services/{name}?insertDefaults=true"
        session.call(f"defaults of {name}", "GET", path, select=lambda service: service["Spec"])
    session.watch("pending task", lambda: session.list_tasks("no-mode"))
    for index, (label, spec) in enumerate(INVALID_SPECS.items()):
        session.call(label, "POST", "/services/create", build_service(f"invalid{index}", **spec))
    path = "/services/minimal"
    session.update("rollback without history", path, {}, "&rollback=previous")
    session.update("rename", path, {"Name": "other"})
    session.update("change mode", path, {"Mode": {"Global": {}}})
    session.update("add label", path, {"Labels": {"a": "b"}})
    session.call("after update", "GET", path)
    session.call("stale version", "POST", f"{path}/update?version=1", build_service("minimal"))
    session.call("no version", "POST", f"{path}/update", build_service("minimal"))
    session.call("remove", "DELETE", path)


def cluster(session):
    def hide_machine(node):
        description = node["Description"]
        for section, key in (
            ("Resources", "NanoCPUs"),
            ("Resources", "MemoryBytes"),
            ("Platform", "Architecture"),
        ):
            description[section][key] = bool(description[section][key])
        description["Resources"]["GenericResources"] = Unordered(description["Resources"]["GenericResources"])
        description["Engine"]["Plugins"] = {
            f"{p['Type']} {p['Name']}": True for p in description["Engine"]["Plugins"]
        }
        return node

    session.call("swarm", "GET", "/swarm")
    session.call("unlock key", "GET", "/swarm/unlockkey")
    session.call("unlock", "POST", "/swarm/unlock", {"UnlockKey": "SWMKEY-1-" + "A" * 43})
    session.call("init again", "POST", "/swarm/init", {"ListenAddr": "0.0.0.0:2377"})
    session.call("last manager leaves", "POST", "/swarm/leave")
    for host in (1, 2):
        session.call(f"info {host}", "GET", "/info", host=host, select=lambda info: info["Swarm"])
        session.call(f"node {host}", "GET", f"/nodes/host{host}", select=hide_machine)
        session.call(f"remove node {host}", "DELETE", f"/nodes/host{host}")
    session.update("demote last manager", "/nodes/host1", {"Role": "worker"})
    session.update("invalid role", "/nodes/host1", {"Role": "boss"})
    session.update("invalid availability", "/nodes/host1", {"Availability": "busy"})
    for kind in ("services", "tasks", "nodes", "secrets", "configs", "networks"):
        session.call(f"missing in {kind}", "GET", f"/{kind}/missing")
        session.call(f"remove missing in {kind}", "DELETE", f"/{kind}/missing")
        session.call(f"{kind} on a worker", "GET", f"/{kind}/missing", host=2)


def secrets(session):
    for kind in ("secrets", "configs"):
        specs = {
            "plain": {},
            "templated": {"Templating": {"Name": "golang"}, "Labels": {"a": "b"}},
            "duplicate": {"Name": "plain"},
            "empty": {"Data": ""},
            "invalid name": {},
            "large": {"Data": "AAAA" * 200_000},
            "oversized": {"Data": "AAAA" * 400_000},
        }
        for name, spec in specs.items():
            session.call(
                f"{kind}: create {name}", "POST", f"/{kind}/create", {"Name": name, "Data": DATA, **spec}
            )
        for field, value in {"Labels": {"c": "d"}, "Data": "eA==", "Name": "other"}.items():
            session.update(f"{kind}: update {field}", f"/{kind}/templated", {field: value})
        session.call(f"{kind}: inspect templated", "GET", f"/{kind}/templated")
        id_ = session.call(f"{kind}: inspect plain", "GET", f"/{kind}/plain")["ID"]
        word = kind[:-1].title()
        reference = {f"{word}ID": id_, f"{word}Name": "plain", "File": {"Name": "file"}}
        session.create("services", build_service(kind, container={f"{word}s": [reference]}))
        session.call(f"{kind}: reference", "GET", f"/services/{kind}", select=lambda s: s["Spec"])
        session.call(f"{kind}: remove in use", "DELETE", f"/{kind}/plain")
        session.call(f"{kind}: remove", "DELETE", f"/{kind}/templated")


def networks(session):
    ranged = {"Subnet": "10.30.0.0/24", "IPRange": "10.30.0.128/25", "Gateway": "10.30.0.9"}
    specs = {
        "minimal": {},
        "front": build_overlay("front", Labels={"a": "b"}, Internal=True),
        "ranged": {"IPAM": {"Config": [ranged], "Options": {"a": "b"}}},
        "mtu": {"Options": {"com.docker.network.driver.mtu": "1300"}},
    }
    invalid = {
        "duplicate": {"Name": "minimal"},
        "predefined": {"Name": "host"},
        "invalid name": {},
        "second-ingress": {"Ingress": True},
        "no-ipv4": {"EnableIPv4": False},
        "invalid-subnet": {"IPAM": {"Config": [{"Subnet": "wide"}]}},
        "foreign-gateway": {"IPAM": {"Config": [{"Subnet": "10.31.0.0/24", "Gateway": "10.32.0.1"}]}},
    }
    for name, spec in (specs | invalid).items():
        session.call(
            f"create {name}", "POST", "/networks/create", {"Name": name, "Driver": "overlay", **spec}
        )
    session.watch("inspect", lambda: {name: session.manager.get(f"/networks/{name}") for name in specs})
    session.call("ingress", "GET", "/networks?" + encode_filters({"name": ["ingress"]}))
    session.call("local scope", "GET", "/networks/front?scope=local")
    session.call("create on a worker", "POST", "/networks/create", build_overlay("back"), host=2)
    session.call("bridge with an overlay's name", "POST", "/networks/create", {"Name": "ranged"})
    session.create("services", build_service("user", task={"Networks": [{"Target": "front"}]}))
    session.call("remove in use", "DELETE", "/networks/front")
    session.call("remove", "DELETE", "/networks/mtu")
    session.call("prune", "POST", "/networks/prune", select=lambda r: Unordered(r["NetworksDeleted"]))


_COMMON = "name=web name=WEB name=eb name=web,name=db label=tier label=tier=a label=tier= "
_COMMON += "label=tier=a,label=x label=tier=a,name=web-2 id=_ colour=red"
FILTERS = {
    "services": f"{_COMMON} mode=global mode=replicated mode=other runtime=container",
    "tasks": f"{_COMMON} name=web.1 service=web service=we service=web,service=db node=host1 node=missing "
    "desired-state=running desired-state=shutdown desired-state=other",
    "secrets": f"{_COMMON} names=web names=we names=WEB",
    "configs": f"{_COMMON} names=web",
    "networks": f"{_COMMON} name=^web$ name=w.b name=( driver=overlay driver=bridge "
    "scope=swarm scope=local type=custom type=builtin type=other dangling=true,label=tier "
    "dangling=false,label=tier dangling=maybe",
    "nodes": "name=host name=host1 name=HOST1 name=ost role=manager role=worker role=MANAGER role=other "
    "label=rack label=rack=r1 node.label=rack membership=accepted membership=pending membership=x colour=red",
}


def parse_filters(text):
    parsed = {}
    for pair in text.split(","):
        key, _, value = pair.partition("=")
        parsed.setdefault(key, []).append(value)
    return parsed


def filters(session):
    for name, labels in {"web": {"tier": "a", "x": ""}, "web-2": {"tier": "b"}, "db": {}}.items():
        session.create("services", build_service(name, 1, task=NOWHERE, Labels=labels))
        session.create("networks", {"Name": name, "Driver": "overlay", "Labels": labels})
        for kind in ("secrets", "configs"):
            session.create(kind, {"Name": name, "Data": DATA, "Labels": labels})
        session.wait_for_tasks(name, "pending")
    for kind, cases in FILTERS.items():
        for case in cases.split():
            session.call(
                f"{kind} {case}",
                "GET",
                f"/{kind}?{encode_filters(parse_filters(case))}",
                # docker_gwbridge appears with the first task here, so the scenario "tasks" covers it.
                select=lambda rows: Unordered(
                    {row.get("Name") or row["ID"] for row in rows} - {"docker_gwbridge"}
                ),
            )


def read_events(host, since, wanted):
    body = host.get(f"/events?since={since:.9f}&until={time.time():.9f}&{encode_filters(wanted)}")
    return [body] if isinstance(body, dict) else [json.loads(line) for line in (body or "").splitlines()]


def events(session):
    since = time.time()
    for kind in ("secrets", "configs"):
        session.create(kind, {"Name": "watched", "Data": DATA})
        session.update(f"update {kind}", f"/{kind}/watched", {"Labels": {"a": "b"}})
    session.create("networks", {"Name": "watched", "Driver": "overlay"})
    wait_for(lambda: session.manager.get("/networks/watched")["Options"], "allocation")
    session.create("services", build_service("watched", task=NOWHERE))
    changed = build_service("watched", container={"Image": "localhost/parity:2"}, task=NOWHERE)
    session.update("image", "/services/watched", changed)
    session.update("scale", "/services/watched", {"Mode": {"Replicated": {"Replicas": 1}}})
    session.update("pause", "/nodes/host1", {"Availability": "pause", "Labels": {"a": "b"}})
    session.update("activate", "/nodes/host1", {"Availability": "active", "Labels": {}})
    for kind in ("secrets", "configs", "networks", "services"):
        session.manager.require("DELETE", f"/{kind}/watched")

    def observe():
        found = {}
        for kind in ("secret", "config", "network", "service", "node"):
            for event in read_events(session.manager, since, {"type": [kind], "scope": ["swarm"]}):
                attributes = event["Actor"].pop("Attributes")
                if kind == "node" and "availability.new" not in attributes:
                    continue  # Docker also reports its own writes
                if event["Actor"]["ID"] in session.names:
                    words = [f"{key}={value}" for key, value in sorted(attributes.items())]
                    found[" ".join([kind, event["Action"], *words])] = event
        return found

    session.watch("events", observe)
