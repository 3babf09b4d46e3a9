"""Stacks from Compose files: what is planned and deployed, at once or not at all."""

from __future__ import annotations

import asyncio
import base64
import json
import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from swarm_agent import cli
from swarm_agent.core.api.leader.service_rows import with_known_digest
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    Placement,
    Platform,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.records import UpdateStatus
from swarm_agent.core.store import Delete, Group
from tests.unit.core.api.backend_double import House, play, replace, skip_monitoring
from tests.unit.core.api.engine_double import Call
from tests.unit.core.api.test_swarmctl_calls import with_nodes

SHOP = """
services:
  web:
    image: web:1
    ports: ["80:80"]
    secrets: [key]
    depends_on: [db]
  db: {image: "db:1", deploy: {replicas: 2}}
secrets: {key: {file: key.txt}}
"""


class Shop:
    """A folder with Compose files, and swarmctl in it."""

    def __init__(self, home: House, folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.home = home
        self.folder = folder
        self._capsys = capsys
        self.write("compose.yaml", SHOP)
        self.write("key.txt", "one")

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)

    async def ctl(self, *words: str, file: str = "compose.yaml") -> str:
        files = (
            ["-c", str(self.folder / file), "--resolve-image", "never"]
            if words[0] in ("plan", "deploy")
            else []
        )
        return await self.run(*words, *files)

    async def run(self, *words: str) -> str:
        """What ``swarmctl stack`` prints, errors included. Two lines go to ``files`` and ``needs``."""
        self._capsys.readouterr()
        code = 0
        try:
            await asyncio.to_thread(cli.main, ["--socket", self.home.path, "stack", *words])
        except SystemExit as err:
            code = int(err.code or 0)
        told = self._capsys.readouterr()
        self.home.backend.settle()
        self.files, errors = "", told.err
        if errors.startswith("files read: "):
            self.files, _, errors = errors.replace(f"{self.folder}/", "").partition("\n")
        found = re.search(r"^stack \S+ (needs|has data|has separate|would keep) .*\n", errors, re.MULTILINE)
        self.needs = found[0] if found else ""
        errors = errors.replace(self.needs, "")
        return f"{told.out}{errors}{f'exit {code}' if code else ''}".replace(f"{self.folder}/", "")

    async def deploy(self, *words: str) -> list[str]:
        return (await self.ctl("deploy", "shop", "-d", *words)).splitlines()


@pytest.fixture
def shop(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> Callable[[Callable[[Shop], Awaitable[None]]], None]:
    def run(story: Callable[[Shop], Awaitable[None]]) -> None:
        async def with_hosts(home: House) -> None:
            with_nodes(home, "host2")
            await story(Shop(home, tmp_path, capsys))

        play(tmp_path, with_hosts)

    return run


Run = Callable[[Callable[[Shop], Awaitable[None]]], None]


def test_the_life_of_a_stack(shop: Run) -> None:
    async def story(s: Shop) -> None:
        planned = await s.ctl("plan", "shop")
        assert "service shop_db would be created: 2 create" in planned
        assert await s.home.get("/services") == []
        assert await s.deploy() == [
            "network shop_default created",
            "secret shop_key created",
            "service shop_web created",
            "service shop_db created",
        ]
        entries = s.home.backend.store.index
        assert await s.deploy() == ["nothing has changed"]
        assert s.home.backend.store.index == entries
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"
        assert "service shop_web created" in await s.ctl("history", "shop")
        s.write("lost.yaml", await s.ctl("export", "shop"))
        assert "service" not in (await s.ctl("plan", "shop", file="lost.yaml")).replace("service shop", "", 0)
        assert sorted((await s.ctl("rm", "shop")).splitlines()) == [
            "network shop_default removed",
            "secret shop_key removed",
            "service shop_db removed",
            "service shop_web removed",
        ]
        assert "stack shop not found" in await s.ctl("rm", "shop")

    shop(story)


def test_only_what_differs_is_changed(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        s.write("compose.yaml", SHOP.replace("db:1", "db:2"))
        told = await s.deploy()
        assert told[0] == "service shop_db updated"
        assert "  TaskTemplate.ContainerSpec.Image: db:1 -> db:2" in told
        s.write("key.txt", "two")
        assert await s.deploy() == ["secret shop_key updated", "service shop_web updated"]
        s.home.backend.settle()
        tasks = {(t.service_name, t.desired_state.word) for t in s.home.backend.store.tasks.all()}
        assert ("shop_web", "shutdown") in tasks  # replaced by one with the new content

    shop(story)


def test_a_stack_changes_as_a_whole_or_not_at_all(shop: Run) -> None:
    async def story(s: Shop) -> None:
        s.write("compose.yaml", SHOP + "  no.good: {file: key.txt}\n")
        s.write("compose.yaml", SHOP.replace("db:1", "DB:1"))
        assert '"DB:1" is not a valid repository/tag' in "\n".join(await s.deploy())
        assert await s.home.get("/services") == []
        assert await s.home.get("/secrets") == []
        assert (await s.home.get("/swarm-agent/stacks")) == []

    shop(story)


def test_a_port_goes_from_one_service_to_another(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        moved = SHOP.replace('    ports: ["80:80"]\n', "").replace(
            '{image: "db:1",', '{image: "db:1", ports: ["80:5432"],'
        )
        s.write("compose.yaml", moved)
        assert "service shop_db updated" in await s.deploy()
        s.write("compose.yaml", moved.replace("  web:\n", '  www:\n    ports: ["80:80"]\n'))
        assert "port '80' is already in use by service" in "\n".join(await s.deploy("--prune"))

    shop(story)


def test_services_that_left_the_files_stay_until_they_are_pruned(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        s.write("compose.yaml", "services: {db: {image: 'db:1', deploy: {replicas: 2}}}")
        assert await s.deploy() == ["nothing has changed"]
        assert await s.deploy("--prune") == ["service shop_web removed"]
        assert [service["Spec"]["Name"] for service in await s.home.get("/services")] == ["shop_db"]

    shop(story)


def test_what_belongs_to_others_is_not_touched(shop: Run) -> None:
    async def story(s: Shop) -> None:
        body = {"Name": "shop_key", "Data": base64.b64encode(b"x").decode()}
        assert (await s.home.ask("POST", "/secrets/create", body))[0] == 201
        assert "secret shop_key exists and does not belong to stack shop" in "\n".join(await s.deploy())
        s.write("compose.yaml", SHOP.replace("{file: key.txt}", "{external: true, name: shop_key}"))
        assert "service shop_web created" in await s.deploy()
        assert "secret shop_key removed" not in await s.ctl("rm", "shop")

    shop(story)


def test_a_rival_who_was_faster(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        web = next(iter(s.home.backend.store.services.by("name", "shop_web")))
        s.write("compose.yaml", SHOP.replace("web:1", "web:2"))
        s.home.backend.before_write = lambda: s.home.backend.put(web)
        assert "service shop_web updated" in await s.deploy()
        assert (await s.home.get("/services/shop_web"))["Spec"]["TaskTemplate"]["ContainerSpec"][
            "Image"
        ] == "web:2"

    shop(story)


def test_a_known_tag_keeps_its_digest_while_the_registry_is_away(shop: Run) -> None:
    digest = "db:1@sha256:" + "0" * 64

    async def story(s: Shop) -> None:
        s.write("compose.yaml", SHOP.replace("db:1", digest))
        await s.deploy()
        s.write("compose.yaml", SHOP)
        told = await s.deploy()
        assert "warning: image db:1 keeps its current digest, because the request names no other" in told
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"
        service = await s.home.get("/services/shop_db")
        assert service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == digest
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = "db:1"
        target = f"/services/shop_db/update?version={service['Version']['Index']}"
        status, answer = await s.home.ask("POST", target, service["Spec"])
        assert (status, len(answer["Warnings"])) == (200, 1)
        assert (
            len({t.revision_id for t in s.home.backend.store.tasks.all() if t.service_name == "shop_db"}) == 1
        )

    shop(story)


def test_a_kept_digest_keeps_its_platforms() -> None:
    image = "db:1@sha256:" + "0" * 64
    platforms = (Platform(os="linux", architecture="amd64"),)
    known = ServiceSpec(
        task_template=TaskTemplate(
            container_spec=ContainerSpec(image=image), placement=Placement(platforms=platforms)
        )
    )
    bare = ServiceSpec(task_template=TaskTemplate(container_spec=ContainerSpec(image="db:1")))
    assert with_known_digest(bare, known)[0] == known
    own = Placement(platforms=(Platform(os="linux", architecture="arm64"),))
    chosen = replace(bare, task_template=replace(bare.task_template, placement=own))
    assert with_known_digest(chosen, known)[0].task_template.placement == own


def test_changes_by_other_means_are_shown(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        service = await s.home.get("/services/shop_db")
        spec: dict[str, Any] = {**service["Spec"], "Mode": {"Replicated": {"Replicas": 5}}}
        version = service["Version"]["Index"]
        assert (await s.home.ask("POST", f"/services/shop_db/update?version={version}", spec))[0] == 200
        assert await s.ctl("diff", "shop") == "shop_db\n  Mode.Replicated.Replicas: 2 -> 5\n"

    shop(story)


def test_strict_refuses_what_a_swarm_does_not_do(shop: Run) -> None:
    async def story(s: Shop) -> None:
        s.write("compose.yaml", SHOP.replace("  web:\n", "  web:\n    pid: host\n"))
        told = "\n".join(await s.deploy("--strict"))
        assert "warning: compose.yaml:4: services.web.pid: has no effect on a swarm" in told
        assert "nothing was changed" in told
        s.write("compose.yaml", SHOP.replace("  web:\n", "  web:\n    labels: {key: '${PASSWORD}'}\n"))
        s.write(".env", "A=1\nPASSWORD=pa$word\n")
        told = "\n".join(await s.deploy("--strict"))
        assert "warning: .env:2: PASSWORD: a variable in the value is not set" in told
        assert "nothing was changed" in told
        assert await s.home.get("/services") == []

    shop(story)


def test_a_dependency_is_turned_around(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        turned = SHOP.replace("    depends_on: [db]\n", "").replace(
            "replicas: 2}", "replicas: 2}, depends_on: [web]"
        )
        s.write("compose.yaml", turned)
        told = await s.deploy()
        assert "service shop_web updated" in told
        assert "service shop_db updated" in told
        s.write("compose.yaml", SHOP)
        assert "service shop_web updated" in await s.deploy()
        s.write("compose.yaml", SHOP.replace("replicas: 2}", "replicas: 2}, depends_on: [web]"))
        assert "these services would wait for each other forever" in "\n".join(await s.deploy())

    shop(story)


def test_a_forced_update_is_no_difference(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        service = await s.home.get("/services/shop_db")
        service["Spec"]["TaskTemplate"]["ForceUpdate"] = 1
        target = f"/services/shop_db/update?version={service['Version']['Index']}"
        assert (await s.home.ask("POST", target, service["Spec"]))[0] == 200
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"

    shop(story)


def test_a_stack_of_the_docker_command_is_remembered_once_it_is_deployed(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        stack = s.home.backend.store.stacks.get("shop")
        assert stack is not None
        await s.home.backend.propose((Group("", (Delete("stack", "shop", stack.version),)),))
        assert "was never deployed with swarmctl" in await s.ctl("diff", "shop")
        assert await s.deploy() == ["nothing has changed"]
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"
        assert "nothing had to be changed" in await s.ctl("history", "shop")

    shop(story)


def test_a_service_that_runs_once_is_done_when_it_has_completed(
    shop: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    skip_monitoring(monkeypatch)

    async def story(s: Shop) -> None:
        s.write(
            "compose.yaml",
            "services: {init: {image: a, restart: 'no'}, all: {image: a, restart: 'no', deploy: {mode: global}}}",
        )
        await s.deploy()
        assert "shop_init  converged  1/1" in await s.ctl("deploy", "shop", "--timeout", "0")
        for task in list(s.home.backend.store.tasks.all()):
            s.home.backend.put(replace(task, status=replace(task.status, state=TaskState.COMPLETE)))
        s.home.backend.settle()
        assert "stack shop is as declared" in await s.ctl("deploy", "shop", "--timeout", "0")

    shop(story)


def test_repeated_deployment_retries_a_paused_update(shop: Run) -> None:
    async def story(s: Shop) -> None:
        await s.deploy()
        backend = s.home.backend
        db = next(backend.store.services.by("name", "shop_db"))
        backend.put(replace(db, update_status=UpdateStatus(state="paused", message="", started_at=1)))
        assert "service shop_db has failed, and would be retried" in await s.ctl("plan", "shop")
        assert await s.deploy() == ["nothing has changed", "service shop_db has failed, and is retried"]

    shop(story)


def test_an_old_rollback_is_no_failure_of_this_deployment(shop: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    skip_monitoring(monkeypatch)

    async def story(s: Shop) -> None:
        await s.deploy()
        backend = s.home.backend
        db = next(backend.store.services.by("name", "shop_db"))
        backend.put(
            replace(db, update_status=UpdateStatus(state="rollback_completed", message="", started_at=1))
        )
        assert "stack shop is as declared" in await s.ctl("deploy", "shop")

    shop(story)


@pytest.mark.parametrize(
    ("image", "registry"),
    [
        ("redis", "https://index.docker.io/v1/"),
        ("redis:7", "https://index.docker.io/v1/"),
        ("me/app:1", "https://index.docker.io/v1/"),
        ("docker.io/me/app:1", "https://index.docker.io/v1/"),
        ("index.docker.io/me/app", "https://index.docker.io/v1/"),
        ("localhost/app", "localhost"),
        ("registry.example.com:5000/a:1", "registry.example.com:5000"),
    ],
)
def test_the_login_is_that_of_the_images_registry(shop: Run, image: str, registry: str) -> None:
    async def story(s: Shop) -> None:
        text = f"services: {{a: {{image: '{image}'}}}}"
        body = {
            "Files": ["/c"],
            "Contents": {"/c": base64.b64encode(text.encode()).decode()},
            "Name": "shop",
            "Digests": False,
            "Registries": {registry: {"username": "me"}, "other": {"username": "you"}},
        }
        status, answer = await s.home.ask("POST", "/swarm-agent/compose", body)
        assert status == 200
        assert json.loads(base64.urlsafe_b64decode(answer["RegistryAuth"]["shop_a"])) == {"username": "me"}

    shop(story)


@pytest.mark.parametrize("status", ["429 Too Many Requests", "403 Forbidden", "404 Not Found"])
def test_failed_image_lookup_shows_the_engines_reason(shop, status):
    async def story(s):
        async def refuse(call):
            await call.whole(b'{"message": "the reason"}', status, "Content-Type: application/json")

        s.home.engine.answers["/distribution/a/json"] = refuse
        text = base64.b64encode(b"services: {a: {image: a}}").decode()
        body = {"Files": ["/c"], "Contents": {"/c": text}, "Name": "shop"}
        warning = (await s.home.ask("POST", "/swarm-agent/compose", body))[1]["Warnings"][0]
        assert warning.endswith(": the reason")
        assert ("not found" in warning) == status.startswith("404")

    shop(story)


def test_missing_uploaded_image_is_a_warning(shop):
    async def story(s):
        text = base64.b64encode(b"services: {a: {image: swarm.internal/a}}").decode()
        body = {"Files": ["/c"], "Contents": {"/c": text}, "Name": "shop"}
        assert (
            "swarmctl image push"
            in (await s.home.ask("POST", "/swarm-agent/compose", body))[1]["Warnings"][0]
        )

    shop(story)


def test_a_registry_names_arm_and_nodes_its_variant(shop: Run) -> None:
    found = {
        "Descriptor": {"digest": "sha256:" + "0" * 64},
        "Platforms": [{"architecture": "arm", "os": "linux"}, {"architecture": "amd64", "os": "linux"}],
    }

    async def story(s: Shop) -> None:
        async def answer(call: Call) -> None:
            await call.whole(json.dumps(found).encode(), "200 OK", "Content-Type: application/json")

        s.home.engine.answers["/distribution/a/json"] = answer
        text = base64.b64encode(b"services: {a: {image: a}}").decode()
        body = {"Files": ["/c"], "Contents": {"/c": text}, "Name": "shop"}
        template = (await s.home.ask("POST", "/swarm-agent/compose", body))[1]["Spec"]["Services"][0][
            "TaskTemplate"
        ]
        assert template["Placement"]["Platforms"] == [
            {"OS": "linux"},
            {"Architecture": "amd64", "OS": "linux"},
        ]

    shop(story)


@pytest.mark.parametrize("key", ["a.example", "https://a.example", "http://a.example/v1/"])
def test_only_credentials_of_the_images_registry_matter(tmp_path, monkeypatch, capsys, key):
    auths = {"https://a.example:5000": {"auth": "bm86bm8="}, key: {"auth": "bWU6cHc="}}  # no:no, me:pw
    (tmp_path / "config.json").write_text(
        json.dumps({"auths": auths, "credHelpers": {"b.example": "absent"}})
    )
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    file = tmp_path / "compose.yaml"

    async def deploy(house, image):
        file.write_text(f"services: {{web: {{image: {image}}}}}")
        words = [
            "--socket",
            house.path,
            "stack",
            "deploy",
            "--detach",
            "--with-registry-auth",
            "-c",
            str(file),
            "s",
        ]
        await asyncio.to_thread(cli.main, words)

    async def scenario(house):
        await deploy(house, "a.example/web")
        (service,) = house.backend.store.services.all()
        assert json.loads(base64.urlsafe_b64decode(service.registry_auth))["username"] == "me"
        with pytest.raises(SystemExit):
            await deploy(house, "b.example/web")
        assert "docker-credential-absent" in capsys.readouterr().err

    play(tmp_path, scenario)


MIGRATED = """
services:
  web:
    image: web:{}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  migrate:
    image: migrate:{}
    deploy: {{mode: replicated-job, restart_policy: {{condition: none}}}}
"""


def test_deployment_resumes_an_update_that_its_job_has_paused(shop, monkeypatch):
    async def story(s):
        backend = s.home.backend
        put = backend.put

        def fail_jobs(row):
            if row.status.state == TaskState.COMPLETE:
                row = replace(row, status=replace(row.status, state=TaskState.FAILED))
            put(row)

        async def deploy(web, job):
            s.write("compose.yaml", MIGRATED.format(web, job))
            await s.deploy()
            (service,) = backend.store.services.by("name", "shop_web")
            return service.update_status and service.update_status.state

        await deploy(1, 1)
        with monkeypatch.context() as patch:
            patch.setattr(backend, "put", fail_jobs)
            assert await deploy(2, 2) == "paused"
        assert await deploy(2, 3) in ("updating", "completed")

    shop(story)


def test_job_of_a_deleted_step_is_removed_without_pruning(shop: Run) -> None:
    async def story(s: Shop) -> None:
        web = {"image": "web:1", "pre_start": [{"command": "migrate"}]}
        s.write("compose.yaml", json.dumps({"services": {"web": web, "api": web}}))
        await s.deploy()
        s.write("compose.yaml", json.dumps({"services": {"web": {"image": "web:1"}}}))
        assert "service shop_web-pre-start removed" in await s.deploy()
        names = {one.spec.name for one in s.home.backend.store.services.all()}
        assert names == {"shop_web", "shop_api", "shop_api-pre-start"}

    shop(story)
