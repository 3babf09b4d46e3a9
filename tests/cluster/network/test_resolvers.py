"""The resolvers of glibc, musl and Go in a task, on the oldest and the newest engine."""

import os
from contextlib import closing

import pytest

from devtools.hosts import releases
from devtools.hosts.packages import CACHE
from swarm_agent.core.network.model.contract import VirtualIP
from tests.cluster import programs
from tests.cluster.network.lab import CLIENT, HERE, Listener, lab, run

pytestmark = pytest.mark.engine

VIP = "10.0.9.250"
TASKS = {f"10.0.9.{n}" for n in range(10, 210)}


@pytest.fixture(scope="module")
def clients(tmp_path_factory):
    usr, out = programs.require("resolvers") / "usr", tmp_path_factory.mktemp("clients")
    (include,), (lib,) = usr.glob("include/*-musl"), usr.glob("lib/*-musl")
    inputs = map(str, (lib / "crt1.o", HERE / "task.c", lib / "libc.a"))
    run("gcc", "-static", "-nostdinc", "-nostdlib", f"-I{include}", "-o", f"{out}/musl", *inputs, "-lgcc")
    go = usr / "lib/go-1.19"
    env = {**os.environ, "GOROOT": str(go), "GOCACHE": str(CACHE / "go-build"), "CGO_ENABLED": "0"}
    run(f"{go}/bin/go", "build", "-o", f"{out}/go", str(HERE / "resolve.go"), env=env)
    return out


@pytest.fixture(scope="module", params=[releases.SYSTEM_ENGINE, releases.NEWEST_ENGINE])
def host(request, engine_needed, clients, tmp_path_factory):
    def prepare(host):
        host.engine_release = request.param
        host.set_resolv_conf("ndots:5")

    with (
        lab(tmp_path_factory.mktemp("resolvers"), (1,), prepare=prepare) as one,
        closing(Listener(one.client.enter, "upstream", CLIENT)),
    ):
        one.overlay("app", 4096, "10.0.9.0/24")
        one.vips.append(VirtualIP("app", "web", "web", VIP))
        for number, address in enumerate(sorted(TASKS), 10):
            one.task(f"t{number}", 1, "web", number, app=address)
        client = one.task("c", 1, "client", 5, app="10.0.9.5")
        one.apply()
        one.start(client)
        one.hosts[1].docker("cp", f"{clients}/.", "client.c:/")
        yield one.hosts[1]


@pytest.mark.parametrize("program", ["task", "musl", "go"], ids=["glibc", "musl", "go"])
def test_short_outside_and_large_names_resolve(host, program):
    def resolve(name):
        return set(host.docker("exec", "client.c", f"/{program}", "resolve", name).split())

    assert resolve("web") == {VIP}
    assert resolve("example.org") == {"192.0.2.7"}
    found = resolve("tasks.web")
    assert found <= TASKS
    assert len(found) == (30 if program == "musl" else 200)  # musl 1.2.3 does not retry over TCP
