"""Scenarios with containers: what they see from inside, and what tools see of them."""

import re
import subprocess
import time

from devtools.hosts import releases
from tests.parity.api_scenarios import DATA, parse_filters, read_events
from tests.parity.normalise import Unordered
from tests.parity.session import SECOND, SERVE, build_overlay, build_service, encode_filters, probe, wait_for
from tests.parity.swarm import IMAGE, OTHER_DNS

INSIDE = {
    "hostname": "hostname",
    "own address": "hostname -i",
    "hosts": "cat /etc/hosts",
    "resolv.conf": "grep -E '^(nameserver|search)' /etc/resolv.conf",
    "dns options": "grep ^options /etc/resolv.conf",
    "addresses": "ip -o -4 addr | awk '{ print $4 }'",
    "interfaces": "ip -o -4 addr | grep -E 'inet 10.(0|2.)[.]' | while read _ name _ address _; "
    "do echo $address mtu $(cat /sys/class/net/$name/mtu); done",
    "gateway interface": "for name in $(ip route | awk '/^default/ { print $5 }'); "
    "do echo $name mtu $(cat /sys/class/net/$name/mtu); done",
    "routes": "ip route | sed 's/ dev [^ ]*//'",
    "outside": "resolve outside.example",
    "lan": f"ping -c 1 -W 2 {OTHER_DNS} >/dev/null && echo reachable",
    "environment": "xargs -0 -n1 </proc/1/environ",
    "mounts": "awk '$2 !~ /^.(proc|sys|dev)/ { print $2, substr($4, 1, 2) }' /proc/1/mounts",
}
LIMITS = {
    "process": "grep -E '^(Uid|Gid|Groups|CapBnd|NoNewPrivs)' /proc/1/status; readlink /proc/1/cwd",
    "ulimit": "grep 'open files' /proc/1/limits",
    "oom": "cat /proc/1/oom_score_adj",
    "sysctl": "cat /proc/sys/net/core/somaxconn",
    "memory": "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes",
    "cpu": "cd /sys/fs/cgroup; cat cpu.max cpu/cpu.cfs_quota_us | cut -d' ' -f1",
    "pids": "cd /sys/fs/cgroup; cat pids.max pids/pids.max",
    "files": "stat -c '%n %a %u %g' /run/secrets/* /etc/app.conf /etc/hosts /etc/resolv.conf",
    "contents": "cat /run/secrets/* /etc/app.conf",
}
# These depend on the machine's kernel.
_MACHINE_FIELDS = ("MaskedPaths", "ReadonlyPaths", "CgroupnsMode", "OomKillDisable", "MemorySwap")


def _look_inside(container, more):
    if len(container["NetworkSettings"]["Networks"]) == 1:  # Docker numbers several in random order
        more = more | {"eth0": "ip -o -4 addr show eth0 | awk '{ print $4 }'"}
    seen = probe(container, INSIDE | more)
    # As sets, so that an accepted difference covers one line.
    return seen | {
        key: dict.fromkeys(seen[key], True) for key in ("hosts", "addresses", "interfaces", "routes")
    }


def _trim(container):
    """Leave out the fields of ``inspect`` or ``ps`` that depend on the machine or the moment."""
    shown = {k: v for k, v in container.items() if k not in ("GraphDriver", "AppArmorProfile", "Status")}
    shown["HostConfig"] = {k: v for k, v in shown["HostConfig"].items() if k not in _MACHINE_FIELDS}
    shown["Mounts"] = {mount["Destination"]: mount for mount in shown["Mounts"]}
    if "Ports" in shown:
        shown["Ports"] = Unordered(dict(sorted(port.items())) for port in shown["Ports"])
    return shown


def _select_network_fields(container):
    return {
        "Networks": container["NetworkSettings"]["Networks"],
        "Ports": container["NetworkSettings"]["Ports"],
        "ExposedPorts": container["Config"].get("ExposedPorts"),
        "HostConfig": {key: container["HostConfig"][key] for key in ("NetworkMode", "PortBindings", "Dns")},
    }


def _place(session, host, *networks, **more):
    return {
        "Placement": {"Constraints": [f"node.hostname==host{session.hosts[host].number}"]},
        "Networks": [{"Target": n} if isinstance(n, str) else n for n in networks] or None,
        **more,
    }


def _build_full_service(session):
    secret = session.create("secrets", {"Name": "key", "Data": DATA})
    config = session.create("configs", {"Name": "conf", "Data": DATA})
    file = {"UID": "1000", "GID": "50", "Mode": 0o440}
    container = {
        "Command": SERVE[:1],
        "Args": SERVE[1:],
        "Hostname": "full{{.Task.Slot}}",
        "Env": ["WHERE={{.Service.Name}} {{.Node.Hostname}} {{.Task.Name}}", "EMPTY=", "UNSET"],
        "Labels": {"role": "full"},
        "Dir": "/tmp",
        "User": "1000:1000",
        "Groups": ["50"],
        "ReadOnly": True,
        "StopSignal": "SIGTERM",
        "StopGracePeriod": 3 * SECOND,
        "Hosts": ["192.0.2.7 extra extra.example"],
        "DNSConfig": {"Nameservers": [OTHER_DNS], "Search": ["corp.example"], "Options": ["timeout:2"]},
        "Sysctls": {"net.core.somaxconn": "77"},
        "CapabilityAdd": ["CAP_NET_ADMIN"],
        "CapabilityDrop": ["CAP_MKNOD"],
        "Ulimits": [{"Name": "nofile", "Soft": 500, "Hard": 600}],
        "OomScoreAdj": 1000,
        "Privileges": {"NoNewPrivileges": True},
        "Mounts": [
            {"Type": "volume", "Source": "data{{.Task.Slot}}", "Target": "/data"},
            {"Type": "bind", "Source": "/run/shared", "Target": "/shared", "ReadOnly": True},
            {"Type": "tmpfs", "Target": "/scratch", "TmpfsOptions": {"SizeBytes": 1 << 20}},
        ],
        "Secrets": [{"SecretID": secret, "SecretName": "key", "File": {"Name": "key", **file}}],
        "Configs": [{"ConfigID": config, "ConfigName": "conf", "File": {"Name": "/etc/app.conf", **file}}],
    }
    resources = {
        "Limits": {"NanoCPUs": SECOND // 2, "MemoryBytes": 64 << 20, "Pids": 50},
        "Reservations": {
            "MemoryBytes": 16 << 20,
            "GenericResources": [{"DiscreteResourceSpec": {"Kind": "disk", "Value": 1}}],
        },
    }
    log = {"Name": "json-file", "Options": {"max-size": "1m"}}
    task = _place(session, 2, "front", Resources=resources, LogDriver=log)
    return build_service("full", 1, container, task, Labels={"tier": "a"}, EndpointSpec={"Mode": "dnsrr"})


def tasks(session):
    since = time.time()
    session.names[session.manager.get("/networks/ingress")["Id"]] = "ingress"
    session.create("networks", build_overlay("front", Labels={"a": "b"}))
    session.create("networks", build_overlay("back", Internal=True))
    port = {"TargetPort": 7000, "PublishedPort": 8080}
    direct = {**port, "PublishedPort": 8081, "PublishMode": "host"}
    twin = {"Hostname": "twin"}
    specs = [
        (1, build_service("bare", 1, task=_place(session, 1))),
        (1, build_service("web", 1, task=_place(session, 1, {"Target": "front", "Aliases": ["www"]}))),
        (2, _build_full_service(session)),
        (1, build_service("mesh", 1, twin, _place(session, 1, "front"), EndpointSpec={"Ports": [port]})),
        (2, build_service("direct", 1, twin, _place(session, 2, "front"), EndpointSpec={"Ports": [direct]})),
        (2, build_service("internal", 1, task=_place(session, 2, "back"))),
    ]
    for _, spec in specs:
        session.create("services", spec)
    containers = {}
    for host, spec in specs:
        name = spec["Name"]
        (task,) = session.wait_for_tasks(name)
        id_ = task["Status"]["ContainerStatus"]["ContainerID"]
        container = containers[name] = session.inspect_container(host, id_, name)
        for vip in session.manager.get(f"/services/{name}")["Endpoint"].get("VirtualIPs", ()):
            session.names[vip["Addr"].partition("/")[0]] = f"vip of {name}"
        session.record(f"task {name}", task)
        select = _trim if name in ("web", "full") else _select_network_fields
        session.record(f"inspect {name}", select(container))
        session.record(f"inside {name}", _look_inside(container, LIMITS if name == "full" else {}))
    _observe_names(session, containers)
    _observe_with_tools(session)
    session.manager.require("DELETE", "/services/web")
    _observe_events(session, 1, since, containers["web"]["Id"])


def _observe_names(session, containers):
    web = containers["web"]
    names = (
        "web WEB web. www web.front tasks.web tasks.www tasks.web.front full tasks.full full1 internal bare"
    )
    commands = {n: f"resolve {n}" for n in [*names.split(), "twin", web["Name"][1:], web["Id"][:12]]}
    for name in ("web", "full"):
        address = containers[name]["NetworkSettings"]["Networks"]["front"]["IPAddress"]
        commands |= {f"reverse {name}": f"reverse {address}", f"connect {name}": f"greet {address}"}
    session.watch("reverse name on another host", lambda: _resolve_reverse_name(web, containers["direct"]))
    commands["reverse vip"] = "reverse $(resolve web)"
    session.watch("names", lambda: {f"from {n}": probe(containers[n], commands) for n in ("mesh", "direct")})


def _resolve_reverse_name(container, other):
    name = "".join(probe(container, {"name": "reverse $(hostname -i)"})["name"])
    return probe(other, {"address": f"resolve {name}"})


def _observe_with_tools(session):
    def select_members(network):
        network["Peers"] = Unordered(peer["IP"] for peer in network.get("Peers", ()))
        return network

    cases = "network=front network=back network=ingress network=bridge network=docker_gwbridge is-task=true "
    cases += "is-task=false label=com.docker.swarm.service.name=web label=tier publish=8081 expose=7000 "
    cases += "volume=/data volume=/etc/hosts"
    for host, name in ((1, "web"), (2, "direct")):
        path = "/containers/json?" + encode_filters({"name": [name]})
        session.call(f"ps {name}", "GET", path, host=host, select=lambda rows: [_trim(row) for row in rows])
        session.call(f"network on {host}", "GET", "/networks/front", host=host, select=select_members)
        session.call(
            f"networks on {host}",
            "GET",
            "/networks",
            host=host,
            select=lambda rows: {n["Name"]: f"{n['Driver']} {n['Scope']}" for n in rows},
        )
        for case in cases.split():
            session.call(
                f"ps on {host} {case}",
                "GET",
                "/containers/json?" + encode_filters(parse_filters(case)),
                host=host,
                select=lambda rows: Unordered(row["Names"][0].partition(".")[0] for row in rows),
            )
    for case in ("name=gwbridge", "name=swarm", "driver=bridge", "scope=local"):
        path = "/networks?" + encode_filters(parse_filters(case))
        session.call(f"networks {case}", "GET", path, select=lambda rows: Unordered(n["Name"] for n in rows))
    services = session.manager.get("/networks/front?verbose=true")["Services"]
    session.record("verbose network", services)


def _observe_events(session, host, since, id_):
    def read(wanted):
        return read_events(session.hosts[host], since, wanted)

    wait_for(lambda: read({"container": [id_], "event": ["destroy"]}), "the container's removal")
    own = read({"container": [id_]})
    session.record("container events", Unordered(event["Action"] for event in own))
    session.record("die event", [event for event in own if event["Action"] == "die"])
    session.record(
        "network events",
        {
            f"{event['Action']} {event['Actor']['Attributes']['name']}": event
            for event in read({"type": ["network"]})
            if event["Actor"]["Attributes"].get("container") == id_
        },
    )


def attached(session):
    since, worker = time.time(), session.hosts[2]
    session.create("networks", build_overlay("front"))
    body = {
        "Image": IMAGE,
        "Cmd": SERVE,
        "ExposedPorts": {"7000/tcp": {}},
        "HostConfig": {"NetworkMode": "front", "PortBindings": {"7000/tcp": [{"HostPort": "8082"}]}},
        "NetworkingConfig": {"EndpointsConfig": {"front": {"Aliases": ["alias"]}}},
    }
    session.call("create", "POST", "/containers/create?name=plain", body, host=2)
    session.record("inspect created", _select_network_fields(session.inspect_container(2, "plain", "plain")))
    worker.require("POST", "/containers/plain/start")
    container = session.inspect_container(2, "plain", "plain")
    session.record("inspect running", _trim(container))
    session.record("inside plain", _look_inside(container, {}))
    session.call("ps plain", "GET", "/containers/json", host=2, select=lambda rows: [_trim(r) for r in rows])
    session.call("remove network in use", "DELETE", "/networks/front")
    worker.require("POST", "/containers/plain/stop")
    session.record("inspect stopped", _select_network_fields(session.inspect_container(2, "plain", "plain")))
    worker.require("DELETE", "/containers/plain")
    _observe_events(session, 2, since, container["Id"])
    worker.require("POST", "/containers/create?name=old", body)
    worker.require("POST", "/containers/old/start")
    session.call("rename running", "POST", "/containers/old/rename?name=new", host=2)


def outcomes(session):
    def shell(script):
        return {"Command": ["/bin/sh", "-c", script]}

    once = _place(session, 2, RestartPolicy={"Condition": "none"})
    check = {"Test": ["CMD", "/bin/sh", "-c", "exit 1"], "Interval": SECOND // 2, "Retries": 1}
    cases = {
        "success": shell("echo out"),
        "failure": shell("echo err >&2; exit 3"),
        "unhealthy": {"Healthcheck": check},
        "no-source": {"Mounts": [{"Type": "bind", "Source": "/missing", "Target": "/a"}]},
        "no-user": {"User": "missing"},
    }
    for name, container in cases.items():
        session.create("services", build_service(name, 1, container, once))
    session.create("services", build_service("job", 1, shell("true"), once, Mode={"ReplicatedJob": {}}))
    for name in (*cases, "job"):
        session.wait_for_tasks(name, "complete", "failed", "rejected")

    def observe():
        return {
            service["Spec"]["Name"]: {
                "ServiceStatus": service["ServiceStatus"],
                "Tasks": [
                    {key: task.get(key) for key in ("Status", "DesiredState", "Slot", "JobIteration")}
                    for task in session.list_tasks(service["Spec"]["Name"])
                ],
            }
            for service in session.manager.get("/services?status=true")
        }

    session.watch("ended", observe)
    session.call("logs without a stream", "GET", "/services/success/logs")
    for name in ("success", "failure"):
        path = f"/services/{name}/logs?stdout=1&stderr=1&details=1&timestamps=1"
        session.call(f"logs of {name}", "GET", path, select=lambda frame: [ord(frame[0]), frame[8:]])


def updates(session):
    def observe():
        service = session.manager.get("/services/web")
        tasks = sorted(session.list_tasks("web"), key=lambda task: task["CreatedAt"])
        return {
            "UpdateStatus": service.get("UpdateStatus"),
            "has previous": "PreviousSpec" in service,
            "Tasks": [{key: task[key] for key in ("Status", "DesiredState", "Slot")} for task in tasks],
        }

    def build(version):
        config = {"Parallelism": 1, "Monitor": SECOND // 2}
        task = _place(session, 1, RestartPolicy={"Delay": SECOND})  # read back with defaults
        container = {"Env": [f"VERSION={version}"]}
        return build_service("web", 1, container, task, UpdateConfig=config, RollbackConfig=config)

    def finish(state):
        wait_for(lambda: (observe()["UpdateStatus"] or {}).get("State") == state, state)
        session.watch(state, observe)

    session.create("services", build(1))
    session.wait_for_tasks("web")
    since = time.time()
    session.update("update", "/services/web", build(2))
    finish("completed")
    session.update("roll back", "/services/web", {}, "&rollback=previous")
    finish("rollback_completed")
    changes = [e["Actor"]["Attributes"] for e in read_events(session.manager, since, {"type": ["service"]})]
    session.record("events", [change for change in changes if len(change) > 1])
    session.update("label", "/services/web", {"Labels": {"a": "b"}})
    session.watch("after label", observe)
    path = "/tasks?" + encode_filters(
        {"service": ["web"], "_up-to-date": ["true"], "desired-state": ["running"]}
    )
    session.call("current tasks", "GET", path, select=lambda tasks: [t["Status"]["State"] for t in tasks])


def cli(session):
    docker = [str(releases.fetch_engine("28") / "usr/bin/docker"), "-H", f"unix://{session.manager.endpoint}"]
    for command in (
        "network create -d overlay --attachable open",
        "network create -d overlay closed",
        f"run --rm --network open {IMAGE} /bin/sh -c false",
        f"run --rm --network closed {IMAGE} /bin/sh -c true",
        f"run --rm --network missing {IMAGE} /bin/sh -c true",
        f"service create -d --no-resolve-image --name web --replicas 0 -p 80:80 --network closed {IMAGE}",
        "service update -d --env-add A=b --restart-max-attempts 2 web",
        "service inspect --pretty web",
        "service ps missing",
        "inspect --format {{.Spec.Name}} web",
        "node ls --format {{.Hostname}},{{.Status}},{{.Availability}},{{.ManagerStatus}},{{.TLSStatus}}",
        "swarm join-token worker",
        "service rm web missing",
    ):
        done = subprocess.run([*docker, *command.split()], capture_output=True, text=True, check=False)
        lines = [re.sub(r"\s+", " ", line) for line in (done.stdout + done.stderr).splitlines() if line]
        session.record(command, {"exit code": done.returncode, "output": lines})
