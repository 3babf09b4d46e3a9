"""swarmctl dashboard in Chromium, with the real ssh, sshd and agents, while its managers fail."""

import contextlib
import re
import time
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.browser.test_interruptions import save_picture
from tests.browser.test_pages import Visitor, browser, isolate_network
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SHELL, swarm_lab
from tests.lib.loopback_sshd import HOST, SSHD, LoopbackSshd, SshLaptop
from tests.lib.slow_link import SlowLink
from tests.unit.diagnostics.dashboard.test_dashboard import door_through

pytestmark = [
    pytest.mark.engine,
    pytest.mark.host,
    pytest.mark.part("cluster-api"),
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs openssh-server"),
]
PATIENCE_MS = 120_000


def form_swarm(lab):
    """Return the hosts' numbers, the leader's first. The last update of web has added a variable."""
    lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address)
    token = lab[1].swarm("swarm", "join-token", "-q", "manager").strip()
    for number in (2, 3):
        lab[number].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")
    options = ("--name", "web", "--stop-grace-period", "1s", "--no-resolve-image")
    lab[1].swarm("service", "create", "--detach", *options, SHELL, "sleep", "1000000")
    lab.running(1, "web", 1)
    lab[1].swarm("service", "update", "--no-resolve-image", "--env-add", "BAD=1", "web")
    leader = lab.leader()
    return sorted(lab.hosts, key=lambda number: number != leader)


@contextlib.contextmanager
def start_dashboard(lab, order, folder):
    """Yield the login link, and the link of the first manager. Each manager has its own sshd."""
    with contextlib.ExitStack() as stack:
        servers, links = [], []
        for number in order:
            (folder / f"ssh{number}").mkdir()
            servers.append(LoopbackSshd(folder / f"ssh{number}", lab[number].socket))
            stack.callback(servers[-1].close)
            links.append(stack.enter_context(contextlib.closing(SlowLink(servers[-1].address))))
        laptop = stack.enter_context(contextlib.closing(SshLaptop(servers[0].folder, links[0])))
        for number, server, link in zip(order[1:], servers[1:], links[1:], strict=True):
            laptop.add_host(f"{HOST}{number}", server, link)
        process = laptop.start("dashboard", *(f"--fallback=ssh://root@{HOST}{n}" for n in order[1:]))
        yield re.search(r"http://\S+", process.stdout.readline())[0], links[0]


def count_rollbacks(host):
    changes = (one for entry in host.get("/swarm-agent/audit") for one in entry.get("Changes", ()))
    return sum(one.get("Action") == "rolled back" for one in changes)


def test_confirmation_and_pages_survive_a_change_of_manager(tmp_path):
    with swarm_lab(tmp_path, (1, 2, 3)) as lab:
        first, *others = order = form_swarm(lab)
        names = {n: lab[n].get("/swarm-agent/overview")["ServedBy"] for n in order}
        assert len(set(names.values())) == 3
        with isolate_network(), start_dashboard(lab, order, tmp_path) as (login, link), browser() as found:
            context = found.new_context()
            context.set_default_timeout(PATIENCE_MS)
            visitor = Visitor(context, login)
            page = visitor.page

            def await_manager(*numbers):
                pattern = re.compile(f" ({'|'.join(re.escape(names[number]) for number in numbers)})$")
                expect(page.locator("#at")).to_have_text(pattern, timeout=PATIENCE_MS)
                expect(page.locator("#lost, #leaderless").filter(visible=True)).to_have_count(
                    0, timeout=PATIENCE_MS
                )
                return next(n for n in numbers if page.locator("#at").inner_text().endswith(names[n]))

            await_manager(first)
            visitor.go("services/web")
            page.get_by_role("button", name="Roll back").click()
            page.wait_for_url("**/plan?*key=*")

            # The leader applies the rollback, and its host dies before the response has left it.
            link.down.free_at = time.monotonic() + 3600
            page.locator("button.primary").click(no_wait_after=True)
            until(lambda: count_rollbacks(lab[others[0]]), "the rollback")
            link.cut_power()
            lab[first].kill_agent()
            page.wait_for_url("**/services/web")
            second = await_manager(*others)
            page.go_back()
            expect(page.locator("#result")).to_be_visible()
            page.locator("#result").click()
            container = lab[second].get("/services/web")["Spec"]["TaskTemplate"]["ContainerSpec"]
            assert (container.get("Env"), count_rollbacks(lab[second])) == (None, 1)

            # The next manager still responds over SSH, but is cut off from the swarm.
            lab[first].start_agent()
            (third,) = set(others) - {second}
            until(lambda: lab[first].call_api("GET", "/nodes")[0] == 200, "the first manager")
            lab.cut(second)
            await_manager(third)
            lab[third].swarm("service", "scale", "--detach", "web=2")
            expect(page.locator("h1")).to_contain_text("of 2 tasks", timeout=PATIENCE_MS)

            with door_through(lab[second].socket) as door:
                alone = Visitor(found.new_context(), door.link).page
                expect(alone.locator("#leaderless")).to_contain_text(
                    f"--force-new-cluster on {names[second]}", timeout=PATIENCE_MS
                )
                expect(alone.locator("#tiles dd").last).to_have_text("1 / 3")
                save_picture(alone, "cut-off")
                alone.close()
