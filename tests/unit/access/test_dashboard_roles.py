"""The dashboard offers each role only what it may open, and plots only what it may see."""

import re
from html import unescape
from urllib.parse import urlencode

import pytest

from swarm_agent.cli.dashboard import PAGES
from swarm_agent.core.objects.samples import ALL_TASKS, UsagePoint
from swarm_agent.diagnostics.api.dashboard import serving
from tests.unit.access.identity_bed import FOREIGN, HIDDEN, Clients, plant_markers
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import SPEC, create

RESTRICTED = {"network", "managers", "what-if"}


def list_targets(text):
    """Return the targets of a page's links and of its buttons for previews."""
    targets = [unescape(one) for one in re.findall(rf'<a href="{PAGES}/([^"]*)"', text)]
    for form in re.findall(rf'<form action="{PAGES}/plan".*?</form>', text, re.DOTALL):
        fields = dict(re.findall(r'name="(\w+)" value="([^"]*)"', form))
        targets.append(f"plan?{urlencode(fields)}")
    return [one for one in targets if not re.match(r"time\?|\?help=.*\.md", one)]  # these have no end


@pytest.mark.parametrize(
    ("name", "pages", "actions"),
    [
        ("viewer", set(), set()),
        ("auditor", {"managers", "what-if"}, set()),
        ("deployer", set(), {"scale", "restart", "rollback", "stack-rollback"}),
        ("admin", RESTRICTED, {"scale", "restart", "rollback", "stack-rollback", "drain", "rebalance"}),
    ],
)
def test_no_link_or_button_leads_to_a_refusal(tmp_path, name, pages, actions):
    async def story(home):
        await plant_markers(home, tmp_path)
        clients, seen = Clients(home.backend), {"", "services/gone"}
        home.backend.leaderless_s = lambda: 5.0  # its notice has a link, too
        queue = list(seen)
        while queue:
            page = queue.pop()
            status, text = await clients.call(name, "GET", f"{PAGES}/{page}")
            assert status != 403 or "stack policy" in text, (page, text)
            assert HIDDEN not in text or name in ("admin", "deployer"), page
            assert FOREIGN not in text or name in ("admin", "auditor"), page
            new = set(list_targets(text)) - seen
            seen |= new
            queue += new - {"what-if"}  # it starts a process
        assert seen & RESTRICTED == pages
        assert set(re.findall(r"\bdo=([\w-]+)", " ".join(seen))) - {"pause", "continue"} == actions
        assert "stacks?stack=shop" in seen
        status, text = await clients.call(name, "GET", f"{PAGES}/network")
        assert (status, set(list_targets(text)) & RESTRICTED) == (200 if name == "admin" else 403, pages)

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("name", "most", "peaks"),
    [
        ("deployer", 200, ["3 MiB"]),
        ("viewer", 200, ["3 MiB"]),
        ("auditor", 200, ["900 MiB"]),
        ("viewer", 1, []),
    ],
)
def test_overview_plots_the_visible_services(tmp_path, monkeypatch, name, most, peaks):
    monkeypatch.setattr(serving, "USAGE_HISTORIES", most)

    async def story(home):
        history = home.backend.usage.history
        history[ALL_TASKS] = (UsagePoint(60, 9, 900 << 20),)
        for service, size in (("shop_a", 1), ("shop_b", 2), ("bank_a", 400)):
            await create(
                home, {**SPEC, "Name": service, "Labels": {"com.docker.stack.namespace": service[:4]}}
            )
            id_ = (await home.get(f"/services/{service}"))["ID"]
            history[id_] = (UsagePoint(120, size, 1 << 19), UsagePoint(60, size, size << 20))
        _, text = await Clients(home.backend).call(name, "GET", f"{PAGES}/")
        assert re.findall(r'"Memory in the last \d+ min, peak ([^"]*)"', text) == peaks

    play(tmp_path, story)
