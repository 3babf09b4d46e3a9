"""A stack's page: its health, its data, its history, and rollbacks."""

import asyncio
import re
from urllib.parse import urlencode

import pytest
from msgspec.structs import replace

from swarm_agent.cli.client import ApiConnection
from swarm_agent.cli.dashboard import DO, KNOWN, PAGES
from swarm_agent.core.manager.audit import AuditLog
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import (
    KeptCopy,
    ManagedVolume,
    VolumeBackup,
    VolumeStandby,
)
from swarm_agent.stacks.deployments import history
from tests.unit.access.identity_bed import Clients
from tests.unit.core.api.test_swarmctl_calls import SPEC, create
from tests.unit.data.backups.api import test_volume_backups as volumes
from tests.unit.diagnostics.dashboard.test_dashboard import HOSTILE
from tests.unit.diagnostics.dashboard.test_dashboard_actions import done, planned, send
from tests.unit.diagnostics.dashboard.test_dashboard_content import crash
from tests.unit.stacks.api.test_stack_history import BUILDS, STACK, deploy_builds, restrict
from tests.unit.stacks.api.test_stack_rollback import deploy, list_images, update
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

PAGE = "stacks?stack=shop"
ROLLBACK = {"do": "stack-rollback", "stack": "shop", "to": "1"}
PREVIEW = f"plan?{urlencode(ROLLBACK)}"
SHORT = ["web:latest@sha256:aaaaaaaaaaaa", "web:latest@sha256:bbbbbbbbbbbb"]


async def read(s, page, expected=200):
    status, text, _ = await asyncio.to_thread(send, s.home, "GET", f"{PAGES}/{page}")
    assert status == expected, text
    return text


def find_row(text, number):
    return re.search(rf'<tr id="d-{number}">.*?</tr>', text, re.DOTALL)[0]


def test_pages_show_authors_builds_and_addresses(shop):  # noqa: F811
    async def story(s):
        await deploy_builds(s)
        assert f'href="{PAGES}/{PAGE}"' in await read(s, "stacks")
        assert KNOWN.fullmatch(f"{PAGES}/{PAGE}")
        text, by = await read(s, PAGE), (await s.home.get(STACK))["Deployments"][0]["Author"]
        for number, image in enumerate(SHORT, 1):
            row = find_row(text, number)
            assert (f">{by}<" in row, image.removeprefix("web:latest") + "<" in row, "Roll back" in row) == (
                True,
                True,
                number == 1,
            )
        revisions = (await read(s, "services/shop_web")).partition('id="card-revisions"')[2]
        assert re.findall(r"web:latest\S*", re.sub(r"<[^>]*>", "", revisions)) == SHORT[::-1]
        for page in (PAGE, "stacks", "services/shop_web", "routes"):
            assert '<a href="https://shop.example.com" rel="noreferrer">' in await read(s, page), page
        assert 'href="https://' not in await read(s, "services/shop_db")

    shop(story)


def test_rollback_is_previewed_applied_and_audited(shop, tmp_path):  # noqa: F811
    async def story(s):
        await deploy_builds(s)
        audit = AuditLog(s.home.backend.store, tmp_path)
        summary, form = await planned(s.home, **ROLLBACK)
        assert summary == "Roll back shop to deployment 1 (1 change)"
        assert f"image: {SHORT[1]} -> {SHORT[0]}" in await read(s, PREVIEW)
        assert (list_images(s)["web"], list(audit.entries)) == (BUILDS[1], [])
        assert await done(s.home, form) == PAGE
        assert list_images(s)["web"] == BUILDS[0]
        (entry,) = audit.entries
        assert {change.kind for change in entry.changes} == {"service", "stack"}
        row = find_row(await read(s, PAGE), 3)
        assert ("process " in row, " on host1" in row, "rollback to deployment 1" in row) == (
            False,
            True,
            True,
        )
        assert await planned(s.home, **ROLLBACK) == (
            "Roll back shop to deployment 1 (nothing would change)",
            {},
        )

    shop(story)


def test_outdated_preview_is_refused(shop):  # noqa: F811
    async def story(s):
        await deploy_builds(s)
        _, form = await planned(s.home, **ROLLBACK)
        await update(s, "db", lambda spec: spec["Labels"].update(a="b"))
        status, text, _ = await asyncio.to_thread(send, s.home, "POST", DO, **form)
        assert (status, "Nothing was changed: stack shop has changed since the preview" in text) == (
            409,
            True,
        )
        assert f'href="{PAGES}/{PAGE}"' in text
        assert list_images(s)["web"] == BUILDS[1]

    shop(story)


def test_preview_hides_values_and_escapes_text(shop):  # noqa: F811
    async def story(s):
        for number in (1, 2):
            value = f"pw-7f3a-{number}"
            web = {"image": "web:1", "environment": {"PASSWORD": value, "SAME": "x"}, "command": [value]}
            await deploy(s, {"web": {**web, "labels": {"note": f"{HOSTILE}{number}"}}})
        status, text = await Clients(s.home.backend).call("admin", "GET", f"{PAGES}/{PREVIEW}")
        assert (status, "environment.PASSWORD: changed<" in text, "&lt;img" in text) == (200, True, True)
        assert ("pw-7f3a" in text, "<img" in text) == (False, False)

    shop(story)


@pytest.mark.parametrize(
    ("fields", "status", "message"),
    [
        ({"to": "9"}, 404, "stack shop has no deployment 9"),
        ({"to": "x"}, 400, "to: 'x' is not a whole number"),
        ({"stack": "gone"}, 404, "stack gone not found"),
        ({"stack": ""}, 400, "the name of a stack is required"),
    ],
)
def test_invalid_rollback_is_rejected(shop, fields, status, message):  # noqa: F811
    async def story(s):
        await deploy_builds(s)
        _, form = await planned(s.home, **ROLLBACK)
        assert message in await read(s, f"plan?{urlencode(ROLLBACK | fields)}", status)
        found, text, _ = await asyncio.to_thread(send, s.home, "POST", DO, **form | fields)
        assert (found, message in text) == (status, True)

    shop(story)


def test_form_without_a_preview_or_from_another_site_is_refused(shop):  # noqa: F811
    def post_from_another_site(s, form):
        connection = ApiConnection(s.home.path)
        connection.request("POST", DO, urlencode(form), {"Origin": "https://other.example"})
        status = connection.getresponse().status
        connection.close()
        return status

    async def story(s):
        await deploy_builds(s)
        status, text, _ = await asyncio.to_thread(send, s.home, "POST", DO, **ROLLBACK)
        assert (status, "preview the action first" in text) == (400, True)
        _, form = await planned(s.home, **ROLLBACK)
        assert await asyncio.to_thread(post_from_another_site, s, form) == 403
        assert list_images(s)["web"] == BUILDS[1]

    shop(story)


def test_deployer_rolls_back_only_its_stack_and_viewers_none(shop):  # noqa: F811
    async def story(s):
        restrict(s.home.backend)
        for image in BUILDS:
            await deploy(s, {"web": {"image": image}})
            await s.ctl("deploy", "bank", "-d")
        clients = Clients(s.home.backend)

        async def try_rollback(name, stack):
            _, form = await planned(s.home, **ROLLBACK | {"stack": stack})
            preview, _ = await clients.call(name, "GET", f"{PAGES}/plan?{urlencode(form)}")
            return preview, (await clients.call(name, "POST", DO, urlencode(form).encode()))[0]

        for name in ("viewer", "auditor", "deployer"):
            _, text = await clients.call(name, "GET", f"{PAGES}/{PAGE}")
            assert ("stack-rollback" in text, " on host1" in text) == (name == "deployer", name == "auditor")
        assert (await clients.call("deployer", "GET", f"{PAGES}/stacks?stack=bank"))[0] == 404
        index = s.home.backend.store.stacks.get("bank").version
        assert await try_rollback("viewer", "shop") == (403, 403)
        assert await try_rollback("deployer", "bank") == (403, 403)
        assert s.home.backend.store.stacks.get("bank").version == index
        assert await try_rollback("deployer", "shop") == (200, 303)
        assert "identity deployer on host1" in find_row(await read(s, PAGE), 3)

    shop(story)


def test_dropped_and_failed_deployments_are_marked(shop, monkeypatch):  # noqa: F811
    monkeypatch.setattr(history, "RESTORABLE", 2)

    async def story(s):
        await deploy_builds(s)
        backend = s.home.backend
        backend.put(history.end_latest(backend.store.stacks.get("shop"), "failed", backend.now(), "no port"))
        await deploy(s, {"web": {"image": "web:3"}})
        text = await read(s, PAGE)
        assert ("no longer kept" in find_row(text, 1), "no port" in find_row(text, 2)) == (True, True)
        assert "deployment 2 had failed" in await read(s, f"plan?{urlencode(ROLLBACK | {'to': '2'})}")

    shop(story)


def test_stack_of_the_docker_cli_has_no_history(shop):  # noqa: F811
    async def story(s):
        await create(s.home, {**SPEC, "Labels": {"com.docker.stack.namespace": "shop"}})
        assert "record deployments" in await read(s, PAGE)
        assert "stack gone not found" in await read(s, "stacks?stack=gone", 404)

    shop(story)


def test_drift_has_the_keys_of_the_file_and_hides_values(shop):  # noqa: F811
    async def story(s):
        await deploy(s, {"web": {"image": "web:1"}})
        mount = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
        edit = {"Env": ["KEY=hush"], "Args": ["hush"], "Mounts": [mount]}
        await update(s, "web", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(edit))
        for role in ("admin", "viewer"):
            _, text = await Clients(s.home.backend).call(role, "GET", f"{PAGES}/{PAGE}")
            assert "environment.KEY: added; volumes: data:/data (added)" in text
            assert "hush" not in text

    shop(story)


def test_stack_that_docker_removed_is_no_drift(shop):  # noqa: F811
    async def story(s):
        await s.deploy()
        assert "Removed" not in await s.home.get(STACK)
        store = s.home.backend.store
        for kind in ("services", "secrets", "configs", "networks"):
            for row in list(getattr(store, kind).all()):
                if row.spec.name.startswith("shop_"):
                    await s.home.ask("DELETE", f"/{kind}/{row.id}")
        assert await s.home.get("/swarm-agent/stacks") == [{"Name": "shop", "Services": 0, "Removed": True}]
        for page in (PAGE, "stacks"):
            text = await read(s, page)
            assert ("only its history is left" in text, "drift" in text) == (True, False)

    shop(story)


def test_crash_loop_counts_only_for_its_own_stack(shop):  # noqa: F811
    async def story(s):
        await deploy(s, {"web": {"image": "web:1"}})
        await s.ctl("deploy", "bank", "-d")
        s.home.backend.settle()
        crash(s.home.backend, "shop_web", "task: non-zero exit (3)")
        later = s.home.backend.now() + 40 * SECOND
        s.home.backend.now = lambda: later
        assert "<h1>2 stacks, 1 with problems</h1>" in await read(s, "stacks")
        text, other = await read(s, PAGE), await read(s, "stacks?stack=bank")
        assert re.search(r"<h1>shop: \d problems? needs? attention</h1>", text)
        assert f'href="{PAGES}/logs/shop_web"' in text
        assert "<h1>bank: all services are healthy</h1>" in other
        assert ("non-zero exit (3)" in text, "non-zero exit (3)" in other) == (True, False)
        assert f'<a href="{PAGES}/{PAGE}">stack shop</a>' in await read(s, "")

    shop(story)


def test_failed_deployment_links_to_its_stack(shop):  # noqa: F811
    async def story(s):
        await deploy(s, {"web": {"image": "web:1"}})
        backend = s.home.backend
        backend.put(history.end_latest(backend.store.stacks.get("shop"), "failed", backend.now(), "no port"))
        assert f'<a href="{PAGES}/{PAGE}">stack shop</a>' in await read(s, "")
        assert "<h1>shop: 1 problem needs attention</h1>" in await read(s, PAGE)

    shop(story)


async def add_data(home):
    """Give the stack a volume with a standby, a backup and a kept copy, and two places without backups."""
    await volumes.deploy(home, volumes.build_service())
    mail = volumes.build_service(("spool",)) | {"Name": "shop_mail", "Labels": {volumes.STACK_LABEL: "shop"}}
    mail["TaskTemplate"]["ContainerSpec"]["Image"] = "mailer:2"
    mail["TaskTemplate"]["ContainerSpec"]["Mounts"].append(
        {"Type": "bind", "Source": "/srv/mail", "Target": "/m"}
    )
    await create(home, mail)
    owner = volumes.add_node(home, "host-2", "shop_data", "shop_data.old", "bank_data")
    now = home.backend.now()
    standby = VolumeStandby(node_id=volumes.add_node(home, "host-3"), snapshot=now - SECOND, epoch=1)
    home.backend.put(
        ManagedVolume(
            id="shop_data",
            owner=owner,
            hostname="host-2",
            standbys=(standby,),
            last_backup=VolumeBackup(id="5cbcea09", at=now - 3 * volumes.HOUR),
            copies=(KeptCopy(node_id=owner, at=now, name="shop_data.old", reason="moved"),),
        )
    )
    (task,) = (one for one in home.backend.store.tasks.all() if one.service_name == "shop_mail")
    node = home.backend.store.nodes.get(task.node_id)
    home.backend.put(replace(node, description=replace(node.description, volumes=("shop_spool",))))
    return node.description.hostname


def test_stack_shows_its_data(shop):  # noqa: F811
    async def story(s):
        mail_host = await add_data(s.home)
        data = (await read(s, PAGE)).partition('id="card-data"')[2].partition("</section>")[0]
        for expected in (">host-2<", "host-3: standby", "3 h ago", "shop_spool", "/srv/mail"):
            assert expected in data
        assert f">{mail_host}<" in data.partition("/srv/mail")[2]
        assert "bank_data" not in data
        listed = await read(s, "volumes")
        assert listed.count("shop_data.old") == 1
        assert 'id="m-shop_spool"' in listed
        assert (
            re.search(r'id="v-shop_spool".*?class="badge \w+">([^<]+)', listed, re.DOTALL)[1] == "no backup"
        )

    shop(story)


def test_release_that_never_ran_is_shown_as_unproven(shop):  # noqa: F811
    async def story(s):
        nowhere = {"mode": "global", "placement": {"constraints": ["node.labels.gpu == yes"]}}
        await deploy(s, {"web": {"image": "web:1", "deploy": nowhere}})
        assert '<span class="badge warn">unproven</span>' in find_row(await read(s, PAGE), 1)

    shop(story)
