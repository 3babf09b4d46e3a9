"""swarmctl against the real routes of one manager, with a fake docker command."""

import asyncio
import gzip
import threading
from pathlib import Path

import pytest

from swarm_agent import cli
from swarm_agent.cli.images import transport
from swarm_agent.core.api.router import Api
from swarm_agent.core.http.server import Response
from swarm_agent.images.builds import project
from tests.lib.fake_docker import LAYER, FakeDocker
from tests.lib.saved_images import list_members, make_config, make_tar
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import with_nodes

ROOT = Path(__file__).resolve().parents[3]
LARGE = make_tar({"text": b"some text\n" * 100_000})


@pytest.fixture
def docker(tmp_path, monkeypatch):
    (tmp_path / "docker").mkdir()
    fake = FakeDocker(tmp_path / "docker")
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    for name, value in fake.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(project.secrets, "token_hex", lambda _: "0")
    monkeypatch.chdir(tmp_path)
    return fake


@pytest.fixture
def run(tmp_path, capsys, docker):
    """Call ``story(swarmctl, store)`` in a thread. ``swarmctl`` returns its output and exit code."""

    def run_story(story):
        async def serve(home):
            def swarmctl(*words):
                code = ""
                try:
                    cli.main(["--socket", home.path, *words])
                except SystemExit as err:
                    code = f"exit {err.code}"
                return "".join(capsys.readouterr()) + code

            swarmctl.socket = home.path
            with_nodes(home)
            await asyncio.to_thread(story, swarmctl, home.backend.store)

        play(tmp_path, serve)

    return run_story


def save(name, **images):
    platforms = {
        f"{image}:1": [(make_config([layer], cpu), [layer])] for image, (layer, cpu) in images.items()
    }
    Path(name).write_bytes(gzip.compress(make_tar(list_members("containerd", platforms))))


def test_push_list_and_remove(run, docker, monkeypatch):
    connect = transport.ConnectionTransport.__init__

    def connect_remotely(self, path):
        connect(self, path)
        self.is_remote, self.piece_bytes = True, 300_000

    def story(swarmctl, store):
        save("two.tgz", web=(LARGE, "amd64"), db=(LAYER, "amd64"))
        assert swarmctl("image", "push", "-i", "two.tgz").count("uploaded 1 of 1 layers") == 2
        assert "uploaded 0 of 1 layers" in swarmctl(
            "image", "push", "-i", "two.tgz", "web:1", "--name", "a/b"
        )
        assert "swarm.internal/cafe:latest@sha256:" in swarmctl("image", "push", "cafe")
        assert docker.calls("save") == ["save -- cafe:latest"]
        assert "untagged swarm.internal/db:1" in swarmctl("image", "rm", "db:1")
        rows = [line.split() for line in swarmctl("image", "ls").splitlines()[1:]]
        assert [(row[0], *row[2:6]) for row in rows if ":" in row[0]] == [
            ("swarm.internal/a/b:latest", "1.0", "MB", "linux/amd64", "host1"),
            ("swarm.internal/cafe:latest", "10.8", "kB", "linux/amd64", "host1"),
            ("swarm.internal/web:1", "1.0", "MB", "linux/amd64", "host1"),
        ]

    monkeypatch.setattr(transport.ConnectionTransport, "__init__", connect_remotely)
    run(story)


def test_bad_requests_store_no_image(run):
    def story(swarmctl, store):
        save("two.tgz", web=(LARGE, "amd64"), db=(LAYER, "amd64"))
        save("mixed.tgz", web=(LAYER, "amd64"), db=(LAYER, "arm64"))
        members = list_members("oci", {"web:1": [(make_config([LARGE]), [LARGE])]})
        Path("changed.tar").write_bytes(make_tar(members).replace(b"some text", b"same text", 1))
        for words, error in (
            ((), "name an image, or an archive"),
            (("-i", "absent"), "cannot read absent"),
            (("-i", "two.tgz", "--name", "one"), "several images would be named swarm.internal/one:latest"),
            (("-i", "two.tgz", "api"), "has no image api; it has db:1, web:1"),
            (("-i", "two.tgz", "--name", "../x"), "cannot be an image's name"),
            (("-i", "mixed.tgz"), "is for linux/arm64, but the nodes are linux/amd64"),
            (("-i", "changed.tar"), "wrong digest"),
        ):
            output = swarmctl("image", "push", *words)
            assert error in output
            assert output.endswith("exit 2")
        assert not list(store.images.all())

    run(story)


def test_deployment_that_a_policy_refuses_uploads_nothing(run, docker):
    def story(swarmctl, store):
        Path("policy.yaml").write_text('{"images": ["nginx"]}')
        assert "exit" not in swarmctl("policy", "set", "shop", "policy.yaml")
        web = "{build: ., volumes: ['/:/host', '/etc:/etc']}"
        Path("compose.yaml").write_text(f"{{name: shop, services: {{web: {web}}}}}")
        lines = swarmctl("stack", "deploy", "-d").splitlines()
        assert lines[0] == "files read: compose.yaml"
        assert (lines[1], lines[-1]) == ("swarmctl: refused by a stack policy:", "exit 2")
        assert sum(line.startswith("  service shop_web: ") and "host path" in line for line in lines) == 2
        assert not list(store.images.all())
        assert not docker.calls("build")

    run(story)


def test_stack_is_planned_deployed_and_left_alone(run, docker):
    def story(swarmctl, store):
        Path("compose.yaml").write_text("{name: shop, services: {web: {build: .}}}")
        assert "service shop_web would be created" in swarmctl("stack", "plan")
        assert not list(store.images.all())
        assert "service shop_web created" in swarmctl("stack", "deploy", "-d")
        ((image,), (service,)) = store.images.all(), store.services.all()
        assert service.spec.task_template.container_spec.image == image.id.replace("@", ":latest@")
        docker.produce(created="later")
        assert "nothing has changed" in swarmctl("stack", "deploy", "-d")
        assert "is as it was deployed" in swarmctl("stack", "diff", "shop")
        docker.produce(LARGE)
        assert "ContainerSpec.Image: swarm.internal/shop/web:latest@" in swarmctl("stack", "plan")

    run(story)


@pytest.mark.parametrize(
    ("case", "during", "repeated"),
    [
        ("cached", ["GET images", "GET sha256", "GET sha256"], []),
        ("long", ["GET images", "GET sha256", "GET sha256"], ["GET images"]),
        ("failed request", ["GET images", "GET sha256"], ["GET sha256", "GET sha256"]),
    ],
)
def test_stored_image_is_read_during_the_build(run, monkeypatch, case, during, repeated):
    steps, has_deployed, has_read = [], threading.Event(), threading.Event()
    handle, build = Api.handle, project.ImageBuilder.build

    async def record(api, request):
        steps.append(f"{request.method} {request.path.rpartition('/')[2].partition(':')[0]}")
        if has_deployed.is_set() and len(steps) == 2 + len(during):
            has_read.set()
            if case == "failed request":
                return Response(503)
        return await handle(api, request)

    def build_slowly(*arguments):
        assert has_read.wait(60)
        build(*arguments)
        steps.append("built")

    def story(swarmctl, _store):
        Path("compose.yaml").write_text("{name: shop, services: {web: {build: .}}}")
        swarmctl("deploy", "-d")
        steps.clear()
        has_deployed.set()
        monkeypatch.setattr(project.ImageBuilder, "build", build_slowly)
        assert "nothing has changed" in swarmctl("deploy", "-d")

    monkeypatch.setattr(Api, "handle", record)
    monkeypatch.setattr(project, "_FRESH_S", 0 if case == "long" else 3600)
    run(story)
    assert steps == ["POST compose", "POST plan", *during, "built", *repeated, "POST images", "POST deploy"]


def test_swarm_records_the_inputs_of_a_build(run, docker):
    def story(swarmctl, store):
        Path("db").mkdir()
        Path("db/Dockerfile").write_text("FROM scratch\n")
        Path("compose.yaml").write_text("{name: shop, services: {web: {build: db}}}")
        swarmctl("stack", "deploy", "-d")
        docker.produce(LARGE)
        assert "nothing has changed" in swarmctl("stack", "deploy", "-d")
        assert len(docker.calls("build")) == 1
        assert "shop_web updated" in swarmctl("stack", "deploy", "-d", "--resolve-image", "always")

    run(story)


@pytest.mark.parametrize(
    ("web", "top", "error"),
    [
        ("volumes: [data:/data]", "x-swarm-standbys: 1\nvolumes: {data: }", "pool"),
        ("secrets: [key]", "secrets: {key: {external: true}}", "secret not found: key"),
        ("networks: [lan]", "networks: {lan: {external: true}}", "network lan not found"),
    ],
    ids=["pools", "secret", "network"],
)
def test_refusal_comes_before_the_build(run, docker, web, top, error):
    def story(swarmctl, store):
        Path("compose.yaml").write_text(f"name: shop\nservices: {{web: {{build: ., {web}}}}}\n{top}")
        output = swarmctl("stack", "deploy", "-d")
        assert error in output
        assert output.endswith("exit 2")
        assert not docker.calls("build")

    run(story)


def test_labels_for_the_volume_of_an_unbuilt_image_are_accepted(run, docker):
    def story(swarmctl, store):
        web = "{build: ., deploy: {labels: {swarm-agent.volume.on-drain: wait}}}"
        Path("compose.yaml").write_text(
            f"name: shop\nx-swarm-defaults: recommended\nservices: {{web: {web}}}"
        )
        docker.produce(Volumes={"/data": {}})
        assert "service shop_web created" in swarmctl("stack", "deploy", "-d")

    run(story)
