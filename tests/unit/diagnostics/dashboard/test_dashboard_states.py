"""All pages agree about a state, and a page shows whose view it is."""

import re

import pytest

from swarm_agent.cli.dashboard import PAGES
from swarm_agent.cli.top import TopView, screen
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import UpdateStatus
from swarm_agent.core.rpc.messages import ManagerHealth
from tests.unit.access.identity_bed import Clients
from tests.unit.core.api.backend_double import NODE_ID, a_node, play, replace
from tests.unit.core.api.test_swarmctl_calls import SPEC, create
from tests.unit.data.backups.api.test_volume_backups import add_node
from tests.unit.diagnostics.dashboard.test_dashboard import raw
from tests.unit.diagnostics.dashboard.test_dashboard_content import crash, read

JOB = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 3}}


async def find(home, page, pattern):
    return re.findall(pattern, (await raw(home, f"{PAGES}/{page}"))[2], re.DOTALL)


def test_history_shows_the_state_of_each_task(tmp_path):
    async def scenario(home):
        for name, mode in (("web", None), ("crashing", None), ("job", {"ReplicatedJob": {}})):
            await create(home, {**SPEC, "Name": name, "Mode": mode or {"Replicated": {"Replicas": 1}}})
        crash(home.backend, "crashing", "task: non-zero exit (3)")
        assert await find(home, "time", r'class="dot (\w+)"[^>]*>([a-z]+)[.\d]*(?: <small>([^<]*))?') == [
            ("bad", "crashing", "crash loop"),
            ("good", "job", "complete"),
            ("good", "web", ""),
        ]

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    ("mode", "is_stopped", "counted"), [(SPEC["Mode"], True, "running"), (JOB, False, "completed")]
)
def test_service_page_counts_like_the_list(tmp_path, mode, is_stopped, counted):
    async def scenario(home):
        await home.ask("POST", "/services/create", {**SPEC, "Mode": mode, "UpdateConfig": None})
        if is_stopped:
            (service,) = home.backend.store.services.all()
            home.backend.put(replace(service, stopped_at=home.backend.now()))
            home.backend.settle()
        assert await find(home, "services", r'"Tasks">(\d)/(\d)') == [("0", "3")]
        assert await find(home, "services/web", r"<h1>.*?(\d) of (\d) tasks (\w+)") == [("0", "3", counted)]

    play(tmp_path, scenario)


def test_headline_counts_unavailable_volumes(tmp_path):
    async def scenario(home):
        node = home.backend.store.nodes.get(add_node(home, "host2", "media"))
        home.backend.put(replace(node, status=replace(node.status, state=NodeState.DOWN)))
        assert await find(home, "volumes", "<h1>(.*?)</h1>") == ["1 volume, 1 unavailable"]

    play(tmp_path, scenario)


@pytest.mark.parametrize("is_automatic", [False, True])
def test_completed_rollback_is_no_problem_and_hides_none(tmp_path, is_automatic):
    async def scenario(home):
        await create(home, {**SPEC, "Labels": {STACK_LABEL: "shop"}})
        (service,) = home.backend.store.services.all()
        status = UpdateStatus(state="rollback_completed", message="rollback completed")
        previous = None if is_automatic else service.spec
        home.backend.put(replace(service, update_status=status, previous_spec=previous))

        async def fetch_message():
            return (await home.get("/swarm-agent/progress?services=web"))[0]["Message"]

        assert await fetch_message() == (status.message if is_automatic else "")
        assert await find(home, "stacks", 'class="message"') == []
        crash(home.backend, "web", "task: non-zero exit (3)")
        assert await fetch_message() == "task: non-zero exit (3)"
        assert "task: non-zero exit (3)" in await read(home, "stacks")

    play(tmp_path, scenario)


def test_manager_without_a_leader_shows_its_own_view(tmp_path):
    async def measure_health():
        return {NODE_ID: ManagerHealth(leader=False, reachable=True)}

    async def scenario(home):
        backend, clients = home.backend, Clients(home.backend)
        backend.put(*(a_node(n * 25, f"host{n}", role="manager", manager_addr="10.0.0.9:2377") for n in "23"))
        facts = await home.get("/swarm-agent/overview")
        assert (facts["ServedBy"], facts["Managers"]) == ("host1", 3)
        assert await find(home, "nodes", r'id="at">[^<]* (\w+)<') == ["host1"]

        backend.stale_s, backend.manager_health, backend.error = 9.0, measure_health, "the-advice"
        lost = backend.store.nodes.get("3" * 25)
        backend.put(replace(lost, status=replace(lost.status, state=NodeState.DOWN)))
        facts = await home.get("/swarm-agent/overview")
        assert "NO_SPARE_MANAGER" not in [one["Code"] for one in facts["Troubles"]], "it would count 2 of 3"
        assert (facts["ServedBy"], facts["Managers"], facts["ManagersOf"]) == ("host1", 1, 3)
        assert "NO LEADER on host1" in screen(facts, TopView(), [], 120, 24)[0]
        assert "Managers reachable 1 / 3" in await read(home, "")
        assert "1 of 3 managers are reachable from host1" in await read(home, "managers")
        for name in ("admin", "viewer"):
            _, page = await clients.call(name, "GET", f"{PAGES}/services")
            (alert,) = re.findall(r'id="leaderless".*?</div>', page, re.DOTALL)
            assert ("host1" in alert, "The-advice" in alert) == (True, name == "admin")

    play(tmp_path, scenario)


def test_managers_with_one_name_are_told_apart(tmp_path):
    async def scenario(home):
        home.backend.put(a_node("2" * 25, "host1", role="manager", manager_addr="10.0.0.9:2377"))
        assert (await home.get("/swarm-agent/overview"))["ServedBy"] == "host1 at 10.0.0.1"
        assert await find(home, "managers", r"serves this page.*?(10\.0\.0\.\d)") == ["10.0.0.1"]

    play(tmp_path, scenario)


def test_only_a_temporary_refusal_reloads(tmp_path):
    async def scenario(home):
        clients = Clients(home.backend)

        async def fetch(name):
            async with clients.open(name, "GET", f"{PAGES}/") as reader:
                head = (await reader.read()).partition(b"\r\n\r\n")[0]
            return int(head.split()[1]), b"Refresh: " in head

        assert await fetch("unknown") == (403, False)
        home.backend.stale_s = 60.0
        assert await fetch("viewer") == (503, True)

    play(tmp_path, scenario)
