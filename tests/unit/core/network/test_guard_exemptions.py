"""Which containers the source guard exempts, from a spec or the engine to the verdict on a port."""

import asyncio

import pytest
from msgspec.structs import replace

from swarm_agent.core.network.host import guard_exemptions, source_guard
from swarm_agent.core.network.host.engine_networks import EXEMPT, container_network
from swarm_agent.core.network.model.attaching import is_exempt, missing_for
from swarm_agent.core.network.model.capabilities import grants_net_admin
from swarm_agent.core.network.model.contract import AttachRequest, TaskAddress
from swarm_agent.core.network.model.plan import Kernel, LocalTask, plan
from swarm_agent.core.network.state_files import EndpointEntry, StateFiles
from tests.unit.core.network.contract import VIEW

ADDRESS = "10.240.4.11"


@pytest.mark.parametrize(
    ("added", "dropped", "expected"),
    [
        (None, None, False),
        (["NET_RAW", "SYS_ADMIN"], None, False),
        (["NET_ADMIN"], None, True),
        (["cap_net_admin"], None, True),
        ("NET_ADMIN", None, True),
        (["NET_ADMIN"], ["ALL"], True),
        (["NET_ADMIN"], ["NET_ADMIN"], True),
        (["all"], ["NET_RAW"], True),
        (["ALL"], ["ALL"], True),
        (["ALL", "NET_ADMIN"], ["CAP_net_admin"], False),
        ([7], {}, False),
    ],
)
def test_capabilities_count_as_in_the_engine(added, dropped, expected):
    assert grants_net_admin({"CapAdd": added, "CapDrop": dropped}) is expected
    assert grants_net_admin({"CapAdd": added, "CapDrop": dropped, "Privileged": True})


@pytest.mark.parametrize(
    ("net_admin", "restricted", "options"),
    [(False, False, ["false", None]), (True, False, ["true", "true"]), (True, True, [None, None])],
)
def test_endpoints_of_a_task_state_its_exemption(net_admin, restricted, options):
    request = AttachRequest("t1", ADDRESS, (("app", "10.0.9.11", ()),), net_admin=net_admin)
    kernel = Kernel(source_guard=True)
    assert bool(missing_for(request, plan(replace(VIEW, local=()), kernel=kernel))) is net_admin
    local = (TaskAddress("t1", ADDRESS, ("app",), restricted=restricted),)
    current = plan(replace(VIEW, local=local), kernel=kernel)
    assert not missing_for(request, current)
    made = container_network(request, None, exempt=is_exempt(request, current))
    endpoints = (*made.first.values(), *dict(made.connect).values())
    assert [one.get("DriverOpts", {}).get(EXEMPT) for one in endpoints] == options


@pytest.fixture
def files(tmp_path):
    found = StateFiles(tmp_path)
    found.prepare()
    return found


@pytest.mark.parametrize(
    ("exempt", "restricted", "expected"),
    [
        (True, False, True),
        (True, True, False),
        (True, None, None),
        (False, None, False),
        (None, False, None),
        (None, True, False),
    ],
)
def test_all_ports_of_a_task_get_one_verdict(files, exempt, restricted, expected):
    files.put("n", EndpointEntry("n", "node", ADDRESS, "", sandbox="/s", exempt=exempt))
    files.put("o", EndpointEntry("o", "app", "10.0.9.11", "", sandbox="/s"))
    tasks = [] if restricted is None else [LocalTask("t1", ADDRESS, (), (), restricted=restricted)]
    verdicts = guard_exemptions.Exemptions(files).decide(tasks)
    assert [verdicts.get("vpn"), verdicts.get("vpo")] == [expected] * 2


def test_final_verdict_covers_later_endpoints_and_ends_with_the_container(files):
    exemptions = guard_exemptions.Exemptions(files)
    files.put("n", EndpointEntry("n", "node", ADDRESS, "", sandbox="/s", exempt=False))
    assert exemptions.decide(()) == {"vpn": False}
    files.put("o", EndpointEntry("o", "app", "10.0.9.11", "", sandbox="/s"))
    assert (exemptions.decide(()), exemptions.unknown) == ({"vpn": False, "vpo": False}, set())
    for key in "no":
        files.drop(EndpointEntry, key)
    files.put("p", EndpointEntry("p", "app", "10.0.9.11", "", sandbox="/s", exempt=True))
    assert exemptions.decide(()) == {"vpp": True}


def test_container_of_an_earlier_release_is_inspected_until_the_engine_responds(files, monkeypatch):
    monkeypatch.setattr(guard_exemptions, "_PAUSES_S", (0,) * 4)
    files.put("e", EndpointEntry("e", "app", "10.0.9.11", "", sandbox="/s", attachment="a"))
    exemptions, verdicts = guard_exemptions.Exemptions(files), []
    listed = [{"Id": "c", "NetworkSettings": {"Networks": {"app": {"EndpointID": "e"}}}}]
    responses = [TimeoutError(), (200, listed), (200, {"HostConfig": {"Privileged": True}})]

    class Engine:
        async def request(self, *_):
            if isinstance(response := responses.pop(0), Exception):
                raise response
            return response

    async def apply(inspected):
        exemptions.learn(inspected)
        verdicts.append(exemptions.decide(()))

    assert exemptions.decide(()) == {}
    asyncio.run(exemptions.inspect_unknown(Engine(), apply))
    assert verdicts == [{}, {"vpe": True}]


@pytest.mark.parametrize(
    ("wanted", "error", "is_fault"),
    [
        (None, source_guard._OLD_KERNEL, False),
        (None, f"{source_guard._REFUSED}: not supported", False),
        (None, "the kernel could not be probed: timeout", True),
        (True, source_guard._OLD_KERNEL, True),
    ],
)
def test_lack_of_support_is_a_fault_only_if_the_guard_was_requested(monkeypatch, wanted, error, is_fault):
    probes = []
    monkeypatch.setattr(source_guard, "probe_kernel", lambda: probes.append(1) or error)
    guard = source_guard.SourceGuard(wanted=wanted)
    assert not guard.is_active()
    assert not guard.recover()
    assert bool(guard.list_errors()) is is_fault
    assert len(probes) == 1 + (is_fault and not wanted)
