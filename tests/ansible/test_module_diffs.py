"""A module changes only what its diff shows, whichever API versions the engine accepts."""

import json
import random

import pytest

from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_fuzz import answering
from tests.unit.core.api.test_swarmctl_calls import with_nodes

SECOND = 10**9
CONTAINER = {
    "Env": ["A=0"],
    "Labels": {"backup": ""},
    "Privileges": {"NoNewPrivileges": True, "Seccomp": {"Mode": "default"}, "AppArmor": {"Mode": "default"}},
    "Healthcheck": {"Test": ["CMD", "true"], "StartPeriod": 9 * SECOND, "StartInterval": SECOND},
    "Mounts": [{"Type": "tmpfs", "Target": "/scratch", "TmpfsOptions": {"Options": [["noexec"]]}}],
    "OomScoreAdj": 200,
    "CapabilityDrop": ["CAP_NET_RAW"],
    "Ulimits": [{"Name": "nofile", "Soft": 10, "Hard": 20}],
    "DNSConfig": {"Search": ["example.org"]},
}
TEMPLATE = {
    "Resources": {"Limits": {"MemoryBytes": 2**26, "Pids": 9}, "SwapBytes": 2**20, "MemorySwappiness": 10},
    "Placement": {"MaxReplicas": 2, "Platforms": [{"Architecture": "amd64", "OS": "linux"}]},
    "RestartPolicy": {"Condition": "on-failure", "MaxAttempts": 3},
}
NETWORK = {"Internal": True, "Attachable": True, "Options": {"com.docker.network.driver.mtu": "1400"}}
OPTIONS = {
    "swarm_service": {
        "image": "web:2",
        "env": {"B": "1"},
        "dns": ["192.0.2.53"],
        "healthcheck": {"retries": 7},
        "limits": {"cpus": 0.5},
        "mounts": [{"type": "volume", "source": "data", "target": "/data"}],
        "placement": {"constraints": ["node.role==worker"]},
        "restart_config": {"delay": "1s"},
        "update_config": {"order": "start-first"},
        "force_update": True,
    },
    "swarm_node": {"availability": "pause", "labels_mode": "replace"},
    "swarm_settings": {"task_history_retention_limit": 2, "dispatcher_heartbeat_period": "7s"},
    "swarm_network": {"attachable": False, "internal": True, "driver_options": {}},
    "swarm_secret": {"data": "two"},
    "swarm_config": {"data": "two"},
}


def sample(rng, choices, share):
    return {key: value for key, value in choices.items() if rng.random() < share}


def flatten(value, path=()):
    """The values that are set, by path. Some diffs have their keys in lower case."""
    if not isinstance(value, dict):
        return {} if value in (None, 0, []) else {path: value}
    return {p: v for key, inner in value.items() for p, v in flatten(inner, (*path, key.lower())).items()}


def changed_paths(before, after):
    old, new = flatten(before), flatten(after)
    return {path for path in {*old, *new} if old.get(path) != new.get(path)}


async def post(home, path, body):
    status, response = await home.ask("POST", path, body)
    assert status < 300, response
    home.backend.settle()


async def read(home, path):
    found = await home.get(path)
    if "Spec" in found:
        return found["Spec"]
    found["Options"].pop("com.docker.network.driver.overlay.vxlanid_list", None)
    return {key: value for key, value in found.items() if key not in ("Id", "Created")}


def add_enum_defaults(spec):
    """The API shows these only once their section exists, which changes no setting."""
    update = {"FailureAction": "pause", "Order": "stop-first"}
    sections = {"EndpointSpec": {"Mode": "vip"}, "UpdateConfig": update, "RollbackConfig": update}
    return spec | {name: values | spec.get(name, {}) for name, values in sections.items()}


async def create(home, module, rng):
    """Create a random object through the API. Returns its path, and the options that select it."""
    named = {"Name": "x", "Labels": {"old": "1"}}
    if module == "swarm_service":
        container = {"Image": "web:1", **sample(rng, CONTAINER, 0.8)}
        template = {"ContainerSpec": container, **sample(rng, TEMPLATE, 0.8)}
        await post(home, "/services/create", {**named, "TaskTemplate": template})
        replace = {"mode": "global", "recreate": True, "image": "web:2"} if rng.random() < 0.3 else {}
        options = {"name": "x", "wait": False, "resolve_image": "never", "exclusive": False, **replace}
        return "/services/x?insertDefaults=true" if not replace else "/services/x", options
    if module == "swarm_network":
        spec = {"Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.20.0.0/24"}]}}
        await post(home, "/networks/create", {**named, **spec, **sample(rng, NETWORK, 0.8)})
        return "/networks/x?scope=swarm", {"name": "x", "force": True}
    if module in ("swarm_secret", "swarm_config"):
        path = f"/{module.removeprefix('swarm_')}s"
        templating = sample(rng, {"Templating": {"Name": "golang"}}, 0.5)
        await post(home, f"{path}/create", {**named, "Data": "b25l", **templating})
        return f"{path}/x", {"name": "x"}
    if module == "swarm_node":
        path, options, spec = "/nodes/host2", {"node": "host2", "wait": False}, named
    else:
        path, options, spec = "/swarm", {}, {"TaskDefaults": {"LogDriver": {"Name": "local"}}}
    found = await home.get(path)
    await post(home, f"{path}/update?version={found['Version']['Index']}", {**found["Spec"], **spec})
    return path, options


@pytest.mark.parametrize(
    ("module", "seed"), [(module, seed) for module in OPTIONS for seed in range(2 * len(OPTIONS[module]))]
)
def test_module_changes_only_what_its_diff_shows(module, seed, tmp_path, capsys):
    async def scenario(home):
        rng = random.Random(seed)
        with_nodes(home, "host2")
        modules = Modules(home, capsys)
        path, options = await create(home, module, rng)
        options |= sample(rng, OPTIONS[module], 0.4)
        before = await read(home, path)
        result = await modules.run(module, labels={"new": "1"}, **options)
        assert result.get("changed"), result
        home.backend.settle()
        changed = changed_paths(add_enum_defaults(before), add_enum_defaults(await read(home, path)))
        assert ("labels", "new") in changed
        changed.discard(("labels", "swarm-agent-declared"))  # the module's own record
        assert changed - changed_paths(result["diff"]["before"], result["diff"]["after"]) == set()

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    ("oldest", "newest", "used"),
    [("1.12", "1.41", "1.41"), ("1.24", "1.51", "1.41"), ("1.44", "1.52", "1.44")],
)
def test_engine_requests_use_a_version_that_it_accepts(oldest, newest, used, tmp_path, capsys):
    async def scenario(home):
        modules = Modules(home, capsys)
        versions = {"MinAPIVersion": oldest, "ApiVersion": newest}
        home.engine.answers["/version"] = answering(json.dumps(versions).encode())
        home.engine.answers["/volumes"] = answering(b'{"Volumes": []}')
        await modules.run("swarm_volume_info")
        assert home.engine.calls[-1].target == f"/v{used}/volumes"

    play(tmp_path, scenario)


@pytest.mark.parametrize("exclusive", [False, True])
def test_forced_update_keeps_the_digest(exclusive, tmp_path, capsys):
    async def scenario(home):
        modules, pinned = Modules(home, capsys), f"web:1@sha256:{'b' * 64}"
        options = {"name": "x", "wait": False, "resolve_image": "never", "exclusive": exclusive}
        await modules.run("swarm_service", image=pinned, **options)
        await modules.run("swarm_service", image="web:1", force_update=True, **options)
        template = (await read(home, "/services/x"))["TaskTemplate"]
        assert (template["ForceUpdate"], template["ContainerSpec"]["Image"]) == (1, pinned)

    play(tmp_path, scenario)
