from pathlib import Path

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import (
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
    VolumeStandby,
)
from swarm_agent.core.objects.volume_steps import VolumeReport
from tests.browser.test_pages import Visitor, see
from tests.browser.test_pictures import BEGIN, PICTURES
from tests.unit.data.backups.api.test_volume_backups import HOUR, add_node, build_service, deploy


async def add_volumes(home):
    backend = home.backend
    backend.now = lambda: BEGIN
    await deploy(home, build_service(("data", "logs")))
    owner, other = add_node(home, "host2", "media", "shop_data", "shop_logs"), add_node(home, "host3", "old")
    common = {"owner": owner, "hostname": "host2"}
    last = VolumeBackup(id="5cbcea09", at=BEGIN - 3 * HOUR - SECOND)
    standby = VolumeStandby(node_id=other, snapshot=BEGIN - 23 * SECOND, epoch=1)
    failed = VolumeOperation(id="1", kind="backup", target=owner, error="check on host2: wrong password")
    move = VolumeOperation(id="2", kind="move", target=other, steps=("copy",))
    backend.put(
        ManagedVolume(id="shop_data", standbys=(standby,), last_backup=last, **common),
        ManagedVolume(id="shop_logs", standbys=(standby,), results={"backup": failed}, **common),
        ManagedVolume(id="media", operations=(move,), **common),
    )
    backend.volume_dispatcher.sizes = {"shop_data": 5 << 30, "shop_logs": 80 << 20, "media": 12 << 30}
    backend.volume_dispatcher.progress["media"] = VolumeReport(id="2", transferred=3 << 30, total=12 << 30)


def test_volumes_show_copies_backups_and_problems(tmp_path):
    def look(browser, link, change):
        visitor = Visitor(browser.new_context(), link)
        page = visitor.page
        for width in (1360, 390):
            page.set_viewport_size({"width": width, "height": 700})
            visitor.go("volumes")
            if PICTURES:
                page.screenshot(path=Path(PICTURES, f"volumes-{width}.png"), full_page=True)
        expect(page.locator("h1")).to_have_text("4 volumes, 1 with problems")
        expect(page.locator("#v-shop_data td")).to_contain_text(["host2", "5", "3 h ago", "23 s behind"])
        expect(page.locator("#m-shop_logs")).to_contain_text("wrong password")
        assert Axe().run(page).response["violations"] == []
        assert change(lambda backend: backend.volume_dispatcher.queries) == 2  # each node once
        assert not visitor.wrong

    see(tmp_path, look, add_volumes)
