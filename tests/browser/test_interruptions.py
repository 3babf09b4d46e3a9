"""What an open page shows when its manager, its subject or its caller's access ends."""

import asyncio
from pathlib import Path

from playwright.sync_api import expect

from swarm_agent.cli import dashboard
from swarm_agent.core.manager.log_reading import LogLine
from swarm_agent.core.objects.stored.identity_records import Identity
from tests.browser.test_pages import Visitor, a_swarm, browser, isolate_network, see
from tests.browser.test_pictures import PICTURES
from tests.unit.access.identity_bed import Clients
from tests.unit.core.api.backend_double import play, replace
from tests.unit.diagnostics.dashboard.test_dashboard import door_through


def save_picture(page, name):
    if PICTURES:
        page.screenshot(path=Path(PICTURES, f"{name}.png"))


def test_page_without_a_manager_appears_once_one_is_back(tmp_path, monkeypatch):
    monkeypatch.setattr(dashboard, "RELOAD_S", 1)

    def look(home):
        with door_through(str(tmp_path / "later.sock")) as door, browser() as found:
            visitor = Visitor(found.new_context(), door.link)
            visitor.go("nodes")
            expect(visitor.page.locator("h1")).to_contain_text("No manager responds")
            assert not [one for one in visitor.wrong if "502" not in one]
            save_picture(visitor.page, "no-manager")
            (tmp_path / "later.sock").symlink_to(home.path)
            expect(visitor.page.locator("h1")).to_have_text("1 of 1 nodes are ready")

    with isolate_network():
        play(tmp_path, lambda home: asyncio.to_thread(look, home))


def test_open_pages_show_the_end_of_access(tmp_path):
    def look(home, loop):
        with door_through(str(tmp_path / "auditor.sock")) as door, browser() as found:
            context = found.new_context()
            first = Visitor(context, door.link)
            second = Visitor(context, f"{first.base}{dashboard.PAGES}/logs/web")
            expect(second.page.locator("h1")).to_have_text("Logs of web")
            identity = home.backend.store.tables[Identity].get("auditor")
            loop.call_soon_threadsafe(home.backend.put, replace(identity, keys=()))
            for page in (first.page, second.page):
                expect(page.locator("h1")).to_contain_text("no identity auditor")
                expect(page.locator("#lost")).to_be_hidden()
                assert page.locator("script").count() == 0, "it asks no more"

    async def scenario(home):
        await a_swarm(home)
        async with Clients(home.backend).listen("auditor", str(tmp_path / "auditor.sock")):
            await asyncio.to_thread(look, home, asyncio.get_running_loop())

    with isolate_network():
        play(tmp_path, scenario)


def test_log_of_a_removed_service_ends_and_keeps_its_lines(tmp_path):
    is_wanted = asyncio.Event()

    async def prepare(home):
        await a_swarm(home)
        task = next(one for one in home.backend.store.tasks.all() if one.node_id)

        async def logs(query):
            yield [LogLine(task, 1, b"2026-12-24T03:04:05.678901234Z", b"", b"last words\n")]
            if query.follow:
                await is_wanted.wait()
                await home.ask("DELETE", "/services/web")

        home.backend.logs = logs

    def look(found, link, change):
        visitor = Visitor(found.new_context(), link)
        page = visitor.page
        visitor.go("logs/web")
        expect(page.locator("#pause")).to_be_visible()
        expect(page.locator("#ended")).to_be_hidden()
        change(lambda _: is_wanted.set())
        expect(page.locator("#ended")).to_contain_text("removed")
        expect(page.locator("#pause")).to_be_hidden()
        expect(page.locator("tbody td:last-child")).to_have_text(["last words"])
        save_picture(page, "log-ended")
        assert not visitor.wrong

    see(tmp_path, look, prepare)
