"""From Compose files to calls of the docker command and pinned services."""

import subprocess

import msgspec
import pytest

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Node, NodeDescription
from swarm_agent.images.builds import project as project_module
from swarm_agent.images.builds.blobs import FileRange
from swarm_agent.images.builds.engine import UserEngine, choose_engine
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.project import ProjectBuilder
from swarm_agent.images.builds.store_client import ImageStoreClient
from swarm_agent.stacks.api.preparation.build_platforms import assign_platforms
from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import BadProject, read_stack
from tests.lib.fake_docker import LAYER, FakeDocker
from tests.lib.saved_images import MemoryStore, RecordedProgress, digest, list_members, make_config, make_tar

WEB = "services: {web: {build: .}}"
VARIABLES = {"TOKEN": "hush", "FROM_ENV": "1", "HOME": "/home/me"}


def read(*texts, build="missing", cpus=("x86_64",), **others):
    files = {f"/app/{number}.yml": text.encode() for number, text in enumerate(texts)}
    contents = files | {f"/app/lib/{name}.yml": text.encode() for name, text in others.items()}
    sources = Sources(files=tuple(files), contents=contents, environment=VARIABLES, build=build)
    nodes = [
        Node(id=cpu, spec=NodeSpec(labels={}), description=NodeDescription(os="linux", architecture=cpu))
        for cpu in cpus
    ]
    return assign_platforms(read_stack(sources, "Shop"), nodes)


def list_images(project):
    return [service.task_template.container_spec.image for service in project.spec.services]


class Workstation(FakeDocker):
    def __init__(self, folder):
        super().__init__(folder)
        self.store, self.progress = MemoryStore(), RecordedProgress()

    def deploy(self, text=WEB, *, dry_run=False, engine=None):
        """Return the services' images."""
        self.write(calls="")
        project = read(text)
        response = msgspec.json.decode(msgspec.json.encode({"Spec": project.spec, "Builds": project.builds}))
        engine, store = engine or UserEngine(self.environment), ImageStoreClient(self.store)
        builder = ProjectBuilder(store, engine, self.progress, VARIABLES, subprocess.DEVNULL)
        builder.run(response, dry_run=dry_run)
        return [service["TaskTemplate"]["ContainerSpec"]["Image"] for service in response["Spec"]["Services"]]


@pytest.fixture
def user(tmp_path, monkeypatch):
    monkeypatch.setattr(project_module.secrets, "token_hex", lambda _: "0")
    return Workstation(tmp_path)


def test_unchanged_build_keeps_its_digest_without_a_save(user):
    first = user.deploy()
    assert first == [f"swarm.internal/shop/web:latest@{user.store.names['swarm.internal/shop/web:latest']}"]
    user.produce(created="2")
    assert user.deploy() == first
    assert not user.calls("save")
    assert user.calls("DELETE") == ["DELETE /images/swarm.internal/shop/web:build-0?noprune=1"]


@pytest.mark.parametrize(
    "change", [{"layer": make_tar({"app": b"two"})}, {"Cmd": ["x"]}, {"Labels": {"a": ""}}]
)
def test_changed_build_gets_a_new_digest(user, change):
    first = user.deploy()
    user.produce(**change)
    assert user.deploy() != first


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_unchanged_build_restores_a_lost_blob(user, lost):
    first = user.deploy()
    del user.store.blobs[list(user.store.blobs)[lost]]
    assert user.deploy() == first
    assert len(user.store.blobs) == 3


def test_new_and_unchanged_builds_are_marked_as_built(user):
    for _ in range(2):
        user.deploy()
        assert user.store.built == {"swarm.internal/shop/web:latest"}


def test_dry_run_predicts_the_digest_and_uploads_nothing(user):
    planned = user.deploy(dry_run=True)
    assert (user.store.received, user.store.names) == (0, {})
    assert user.deploy() == planned


def test_equal_sections_are_built_once(user):
    web, job = user.deploy("{services: {web: {build: .}}, jobs: {migrate: {build: {context: /app}}}}")
    assert job == web.replace("/web:", "/migrate:")
    assert len(user.calls("build")) == 1


def test_failed_build_uploads_nothing(user):
    with pytest.raises(ImageError, match="the build of Shop_api for linux/amd64 failed with exit code 1"):
        user.deploy("services: {web: {build: .}, api: {build: broken}}")
    assert (user.store.received, user.store.names) == (0, {})


def test_name_that_cannot_be_removed_is_reported(user, monkeypatch):
    def fail(*_):
        raise ImageError("docker rmi did not finish")

    monkeypatch.setattr(UserEngine, "untag", fail)
    assert "@sha256:" in user.deploy()[0]
    assert user.progress.notes[-1].endswith("docker rmi swarm.internal/shop/web:build-0")


def test_build_for_another_platform_is_rejected(user):
    user.produce(architecture="arm64")
    with pytest.raises(ImageError, match="is for linux/arm64 instead of linux/amd64"):
        user.deploy()


FULL = """
services:
  web:
    build:
      context: src
      dockerfile: ../Web.dockerfile
      target: final
      args: [A=b c, EMPTY=, FROM_ENV, UNSET]
      labels: {team: a}
      secrets: [token, {source: key, target: npm}]
      ssh: [default, git=~/id]
      cache_from: [a]
      cache_to: [type=inline]
      no_cache: true
      no_cache_filter: tests
      additional_contexts: {docs: ../docs, base: "docker-image://a"}
      network: host
      pull: true
      shm_size: 1k
      extra_hosts: ["db=192.0.2.1"]
      isolation: default
      ulimits: {nofile: 9}
      entitlements: [network.host]
      privileged: true
      tags: [mine]
secrets: {token: {environment: TOKEN}, key: {file: "a,b"}}
"""


def test_fields_become_flags(user):
    user.deploy(FULL)
    (call,) = user.calls("build")
    assert call == (
        "build --platform=linux/amd64 --tag=swarm.internal/shop/web:build-0 "
        "--tag=swarm.internal/shop/web:linux-amd64 --file=/app/src/../Web.dockerfile --target=final "
        "--build-arg=A=b c --build-arg=EMPTY= --build-arg=FROM_ENV=1 --label=team=a --ssh=default "
        "--ssh=git=/home/me/id --cache-from=a --cache-to=type=inline --no-cache --no-cache-filter=tests "
        "--build-context=docs=/docs --build-context=base=docker-image://a --network=host --pull "
        "--shm-size=1024 --add-host=db:192.0.2.1 --isolation=default --ulimit=nofile=9:9 "
        "--allow=network.host --allow=security.insecure --tag=mine --load "
        '--secret=id=npm,"src=/app/a,b" --secret=id=token,env=SWARM_BUILD_SECRET_0 -- /app/src'
    )
    assert "SWARM_BUILD_SECRET_0=hush" in (user.folder / "environment").read_text()


def test_inline_dockerfile_and_legacy_builder(user):
    user.write(help="")
    user.deploy("services: {web: {build: {dockerfile_inline: FROM a}}}")
    assert user.calls("build")[0].endswith("linux-amd64 --file=- -- /app")
    assert (user.folder / "stdin").read_text() == "FROM a"
    with pytest.raises(ImageError, match="secrets and ssh need BuildKit"):
        user.deploy(FULL)


@pytest.mark.parametrize(
    ("config", "variables", "loads"),
    [
        ("{}", {}, False),
        ("{}", {"BUILDX_BUILDER": "mine"}, True),
        ('{"aliases": {"builder": "buildx"}}', {}, True),
        ("not JSON", {}, True),
    ],
)
def test_recent_engine_needs_options_only_for_another_builder(user, config, variables, loads):
    user.write(info_current="28.5.2 inactive", config_json=config)
    user.environment |= variables
    user.deploy()
    assert ("--load" in user.calls("build")[0]) == loads
    assert ("--help" in (user.folder / "calls").read_text()) == loads


def test_build_secrets_stay_with_the_client():
    """The file of ``key`` is not even asked for."""
    assert read(FULL).spec.secrets == ()
    mounted = read(FULL, "services: {web: {secrets: [token]}}")
    assert [secret.name for secret in mounted.spec.secrets] == ["Shop_token"]


def test_service_with_an_image_is_built_only_on_request():
    text = "services: {web: {image: app, build: .}, worker: {image: 'app:latest'}, db: {image: db}}"
    pulled = read(text)
    assert (list_images(pulled), pulled.builds) == (["app", "app:latest", "db"], ())
    assert "without --build" in str(pulled.warnings[0])
    built = read(text, build="all")
    assert list_images(built) == ["swarm.internal/shop/web:latest"] * 2 + ["db"]
    assert ([build.service for build in built.builds], built.warnings) == (["Shop_web", "Shop_worker"], ())


def test_invalid_section_matters_only_if_it_is_built():
    text = "services: {web: {image: app, build: {secrets: 1}}}"
    assert list_images(read(text)) == ["app"]
    with pytest.raises(BadProject, match="line 1: must be a list"):
        read(text, build="all")


def test_client_that_cannot_build_gets_an_error():
    with pytest.raises(BadProject, match="this client does not build images"):
        read(WEB, build="")


@pytest.mark.parametrize(
    ("texts", "context"),
    [
        (["services: {web: {build: src}}", "services: {web: {build: {target: a}}}"], "/app/src"),
        (["services: {web: {build: {target: a}}}"], "/app"),
        (["services: {web: {build: 'https://git.test/a.git#main'}}"], "https://git.test/a.git#main"),
        (["services: {web: {extends: {file: lib/base.yml, service: web}}}"], "/app/lib/src"),
        (["include: [{path: lib/bare.yml, env_file: lib/empty.yml}]"], "/app/lib"),
    ],
)
def test_context(texts, context):
    others = {"base": "services: {web: {build: src}}", "bare": "services: {web: {build: {}}}", "empty": ""}
    assert read(*texts, **others).builds[0].options.context == context


@pytest.mark.parametrize(
    ("section", "error"),
    [
        ("{dockerfil: a}", "did you mean dockerfile"),
        ("{dockerfile: a, dockerfile_inline: b}", "cannot both be set"),
        ("{secrets: [absent]}", "secret absent is not declared in the top-level section secrets"),
        ("{secrets: [outside]}", "to have exactly one of the fields file and environment"),
        ("{secrets: [unset]}", "variable UNSET is not set"),
        ("{additional_contexts: [a=service:b]}", "service:NAME is not supported"),
        ("{platforms: [amd64]}", "is not a valid platform"),
    ],
)
def test_invalid_section_is_rejected(section, error):
    secrets = "secrets: {outside: {external: true}, unset: {environment: UNSET}}"
    with pytest.raises(BadProject, match=error):
        read(f"services: {{web: {{build: {section}}}}}\n{secrets}")


def test_attestations_are_reported():
    (warning,) = read("services: {web: {build: {provenance: mode=max, sbom: false}}}").warnings
    assert warning.path == "services.web.build.provenance"


@pytest.mark.parametrize(
    ("fields", "platforms"),
    [
        ("build: .", ["amd64", "arm/v7", "arm64"]),
        ("build: ., platform: linux/arm64", ["arm64"]),
        ("build: {platforms: [linux/amd64, linux/s390x]}", ["amd64"]),
        ("build: ., deploy: {placement: {constraints: [node.id==x86_64]}}", ["amd64"]),
        ("build: ., deploy: {placement: {constraints: [node.id==absent]}}", ["amd64", "arm/v7", "arm64"]),
    ],
)
def test_platforms(fields, platforms):
    project = read(f"services: {{web: {{{fields}}}}}", cpus=("x86_64", "aarch64", "armv7l"))
    assert project.builds[0].platforms == tuple(f"linux/{platform}" for platform in platforms)
    placed = project.spec.services[0].task_template.placement.platforms
    assert [platform.architecture for platform in placed] == [each.partition("/")[0] for each in platforms]


def test_platform_of_no_node_is_rejected():
    with pytest.raises(InvalidSpec, match="would be built for linux/arm64, but its nodes are linux/amd64"):
        read("services: {web: {build: ., platform: linux/arm64}}")


@pytest.mark.parametrize(
    ("states", "chosen", "has_remark"),
    [
        ({"manager": "inactive", "default": "inactive"}, "ssh://manager", False),
        ({"manager": "active", "default": "inactive"}, "default", False),
        ({"manager": "active", "default": "active", "desktop": "inactive"}, "desktop", False),
        ({"manager": "active", "desktop": "active", "remote": "inactive"}, "desktop", True),
        ({"manager": "active"}, "ssh://manager", True),
        ({"default": "inactive"}, "default", True),
    ],
)
def test_choice_of_the_engine(user, states, chosen, has_remark):
    user.write(contexts="default unix:///a\nremote ssh://other\ndesktop unix:///b\n")
    user.write(**{f"info_{name}": f"28.5.2 {state}" for name, state in states.items()})
    engine, remark = choose_engine(None, {**user.environment, "DOCKER_HOST": "ssh://manager"})
    assert engine.environment.get("DOCKER_HOST", engine.environment.get("DOCKER_CONTEXT")) == chosen
    assert bool(remark) == has_remark


def test_named_engine_replaces_the_current_one(user):
    engine, _ = choose_engine("mine", {"DOCKER_HOST": "tcp://manager", "DOCKER_TLS_VERIFY": "1"})
    assert engine.environment == {"DOCKER_CONTEXT": "mine"}


def test_missing_engine_is_reported(user):
    (user.folder / "info.current").unlink()
    with pytest.raises(ImageError, match=r"no Docker Engine responds.*cannot connect to current"):
        choose_engine(None, user.environment)
    with pytest.raises(ImageError, match="cannot run the docker command"):
        choose_engine(None, {"PATH": str(user.folder / "absent")})


def test_hanging_command_times_out_without_showing_its_arguments(user):
    (user.folder / "docker").unlink()
    user.write(docker="#!/bin/sh\nexec sleep 60\n")
    (user.folder / "docker").chmod(0o755)
    with pytest.raises(ImageError, match=r"^docker build did not finish within 0.05 s$"):
        UserEngine(user.environment).run(["build", "--build-arg=A=hush"], 0.05)


class Podman(UserEngine):
    """Saves only the first image, under all names. ``images``: each service's layer and settings."""

    def __init__(self, environment, images):
        super().__init__(environment)
        self.images = images

    def find(self, tag):
        layer, settings = self.images[tag.rpartition("/")[2].partition(":")[0]]
        return make_config([layer], config=settings), layer

    def inspect(self, tag):
        config, layer = self.find(tag)
        return {**super().inspect(tag), "Id": digest(config), "RootFS": {"Layers": [digest(layer)]}}

    def save(self, images, file):
        config, layer = self.find(images[0])
        size = file.write(make_tar(list_members("classic", {tag: [(config, [layer])] for tag in images})))
        file.flush()
        return FileRange(file, 0, size)


@pytest.mark.parametrize(
    "other", [(make_tar({"api": b""}), {}), (LAYER, {"Shell": ["sh"]})], ids=["layer", "setting"]
)
def test_services_get_their_own_images_from_podman(user, other):
    engine = Podman(user.environment, {"api": other, "web": (LAYER, {})})
    alone = user.deploy(engine=engine, dry_run=True)
    api, web = user.deploy("services: {api: {build: api}, web: {build: .}}", engine=engine)
    assert [web] == alone
    assert api.partition("@")[2] != web.partition("@")[2]


def test_saved_image_with_other_layers_is_rejected(user):
    inspected = (user.folder / "inspect").read_text()
    user.produce(layer=make_tar({"app": b"other"}))
    user.write(inspect=inspected)
    with pytest.raises(ImageError, match="a different image"):
        user.deploy()
    assert not user.store.names


def test_engine_of_the_swarm_is_not_asked_if_another_responds(monkeypatch):
    asked = []
    monkeypatch.setattr(UserEngine, "read", lambda *_: "default unix:///a\n")
    monkeypatch.setattr(UserEngine, "is_in_swarm", lambda engine: asked.append(engine.environment))
    engine, remark = choose_engine(None, {"DOCKER_HOST": "ssh://manager"}, uses_swarm=True)
    assert (asked, remark) == ([engine.environment], "")
    assert engine.environment == {"DOCKER_CONTEXT": "default"}


def test_builds_secret_is_not_copied_from_its_context(user, tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/key.txt").write_text("hush")
    build = f"{{context: {tmp_path}/app, dockerfile_inline: COPY . ., secrets: [key]}}"
    with pytest.raises(ImageError, match=r"!key\.txt"):
        user.deploy(
            f"services: {{web: {{build: {build}}}}}\nsecrets: {{key: {{file: {tmp_path}/app/key.txt}}}}"
        )
