"""A build with other layers leaves the stored image in place only if all its inputs are the same."""

import os
import shutil
import subprocess

import pytest

from swarm_agent.images.builds import context, inputs
from swarm_agent.images.builds import project as project_module
from swarm_agent.images.builds.dockerfile import list_used_images
from swarm_agent.images.builds.engine import UserEngine
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.project import ProjectBuilder
from swarm_agent.images.builds.store_client import ImageStoreClient
from tests.lib.saved_images import digest, make_tar
from tests.unit.images.builds.test_project import Workstation

DOCKERFILE = "FROM base.test/tools AS tools\nFROM base.test/db:1\nCOPY --from=tools /a /a\nCOPY . /app\n"


class Engine(UserEngine):
    """``local``: the inspections of its base images. ``registry``: the digests of the others."""

    def __init__(self, environment):
        super().__init__(environment)
        self.local = {}
        self.registry = {"base.test/tools:latest": digest(b"tools"), "base.test/db:1": digest(b"db")}
        self.after_build = lambda: None

    def inspect(self, tag):
        if tag.startswith("swarm.internal/"):
            self.after_build()
            return super().inspect(tag)
        if tag not in self.local:
            raise ImageError("no such image")
        return self.local[tag]

    def call(self, verb, method, target, timeout_s=30):
        if not target.startswith("/distribution/"):
            return super().call(verb, method, target, timeout_s)
        if (name := target.removeprefix("/distribution/").removesuffix("/json")) not in self.registry:
            raise ImageError("denied")
        return {"Descriptor": {"digest": self.registry[name]}}

    def pull(self, name, *pinned):
        shown = {"Os": "linux", "Architecture": "amd64", "RootFS": {"Layers": []}}
        self.local[name] = {**shown, "RepoDigests": pinned}


class Checkout(Workstation):
    def __init__(self, folder):
        super().__init__(folder)
        self.engine, self.root, self.builds = Engine(self.environment), folder / "first", 0
        self.options = {"Args": {"A": "1"}, "SecretVariables": {"token": "TOKEN"}}
        self.variables, self.platform = {"TOKEN": "hush"}, "linux/amd64"
        self.siblings = []  # further builds
        self.put("Dockerfile", DOCKERFILE)
        self.put(".dockerignore", "*.log\nkey")
        self.put("bin/start", "one")
        self.put("key", "one")

    def put(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def deploy(self, *, is_cached=False, **more):
        self.builds += not is_cached
        self.produce(make_tar({"app": b"%d" % self.builds}))
        options = {"Context": str(self.root), "SecretFiles": {"key": str(self.root / "key")}, **self.options}
        build = {"Service": "web", "Image": "swarm.internal/shop/web:latest", "Options": options}
        container = {"Image": build["Image"]}
        response = {
            "Builds": [{**build, "Platforms": [self.platform]}, *self.siblings],
            "Spec": {"Services": [{"Name": "web", "TaskTemplate": {"ContainerSpec": container}}]},
        }
        store = ImageStoreClient(self.store)
        builder = ProjectBuilder(store, self.engine, self.progress, self.variables, subprocess.DEVNULL)
        builder.run(response, dry_run=False, **more)
        return container["Image"]


@pytest.fixture
def user(tmp_path, monkeypatch):
    monkeypatch.setattr(project_module.secrets, "token_hex", lambda _: "0")
    monkeypatch.setattr(inputs, "_SECRET_ROUNDS", 1)
    return Checkout(tmp_path)


def test_fresh_checkout_keeps_the_stored_image(user):
    first = user.deploy()
    user.root = shutil.copytree(user.root, user.folder / "second", copy_function=shutil.copy)
    user.put("debug.log", "ignored")
    user.engine.pull("base.test/db:1", f"base.test/db@{digest(b'db')}")
    user.progress.notes.clear()
    assert user.deploy() == first
    assert user.progress.notes == ["swarm.internal/shop/web:latest: unchanged"]  # without a build
    assert user.deploy(compares_inputs=False) != first


@pytest.mark.parametrize("options", [{"Tags": ["shop:1"]}, {"CacheTo": ["type=inline"]}])
def test_build_with_other_results_runs_but_keeps_the_stored_image(user, options):
    first = user.deploy()
    user.options |= options
    assert user.deploy() == first
    assert user.progress.notes[-1].endswith("stays, because its inputs are unchanged")


def test_stored_image_that_has_lost_a_blob_is_built_again(user):
    first = user.deploy()
    del user.store.blobs[digest(make_tar({"app": b"1"}))]
    assert user.deploy() != first


def test_one_new_image_builds_the_others_too(user):
    first = user.deploy()
    # The fake engine saves only images of the repository web.
    job = {"Service": "job", "Image": "swarm.internal/shop/web:job", "Platforms": [user.platform]}
    user.siblings = [{**job, "Options": {"Context": str(user.root)}}]
    user.progress.notes.clear()
    assert user.deploy() == first
    assert sum(note.startswith("building ") for note in user.progress.notes) == 2


def test_inputs_follow_a_change_that_gave_the_same_layers(user):
    first = user.deploy()
    user.put("README", "not copied")
    assert user.deploy(is_cached=True) == first
    assert user.deploy() == first


CHANGES = {
    "content": lambda user: user.put("bin/start", "two"),
    "name": lambda user: (user.root / "bin/start").rename(user.root / "bin/stop"),
    "mode": lambda user: (user.root / "bin/start").chmod(0o700),
    "folder": lambda user: (user.root / "empty").mkdir(),
    "link": lambda user: (user.root / "link").symlink_to("absent"),
    "dockerfile": lambda user: user.put("Dockerfile", f"{DOCKERFILE}RUN true\n"),
    "argument": lambda user: user.options.update(Args={"A": "2"}),
    "target": lambda user: user.options.update(Target="tools"),
    "platform": lambda user: setattr(user, "platform", "linux/amd64/v3"),
    "secret variable": lambda user: user.variables.update(TOKEN="other"),
    "secret file": lambda user: user.put("key", "two"),
    "base": lambda user: user.engine.registry.update({"base.test/db:1": digest(b"new")}),
    "base of a stage": lambda user: user.engine.registry.update({"base.test/tools:latest": digest(b"new")}),
    "local base": lambda user: user.engine.pull("base.test/db:1"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_changed_input_is_deployed(user, change):
    first = user.deploy()
    CHANGES[change](user)
    assert user.deploy() != first


DOUBTS = {
    "no cache": lambda user: user.options.update(NoCache=True),
    "pull": lambda user: user.options.update(Pull=True),
    "ssh": lambda user: user.options.update(Ssh=["default"]),
    "unknown base": lambda user: user.engine.registry.clear(),
    "download": lambda user: user.put("Dockerfile", f"{DOCKERFILE}ADD https://files.test/a /a\n"),
}


@pytest.mark.parametrize("doubt", DOUBTS)
def test_build_with_unknown_inputs_is_always_deployed(user, doubt):
    DOUBTS[doubt](user)
    assert user.deploy() != user.deploy()


def test_edit_during_a_build_is_deployed_next_time(user):
    user.engine.after_build = lambda: user.put("bin/start", "two")
    assert user.deploy() != user.deploy()


@pytest.mark.parametrize(
    ("text", "images"),
    [
        ("ARG V=1\nFROM a:$V AS x\nFROM x\nCOPY --from=0 / /\nCOPY --from=b / /", ("a:2", "b")),
        ("FROM scratch\nRUN --mount=type=bind,from=c,target=/c true\nADD a.tar /", ("c",)),
        ("# syntax=docker/dockerfile:1\nFROM a", ("a",)),
        ("# syntax=other/frontend\nFROM a", None),
        ("FROM a\nCOPY --from=$B / /", None),
        ("FROM a\nADD git@git.test:a.git /", None),
        ("FROM a\nRUN echo <<MISREAD\nFROM b", None),
    ],
)
def test_used_images(text, images):
    assert list_used_images(text, {"V": "2"}, "linux/amd64") == images


@pytest.mark.parametrize(
    ("patterns", "counted"),
    [
        ("", "a.md d/a.md d/e/f"),
        ("*.md", "d/a.md d/e/f"),
        ("**/*.md", "d/e/f"),
        ("# a.md\n/d/", "a.md"),
        ("d/**", "a.md"),
        ("*\n!d/e", "d/e/f"),
        ("*\n!d\n**/?.md", "d/e/f"),
        ("d/e\n!d", "a.md d/a.md d/e/f"),
        ("*\n!**/f", "d/e/f"),
        ("[a].md", "a.md d/a.md d/e/f"),
        ("*\n![a].md", "a.md d/a.md d/e/f"),
    ],
)
def test_ignored_files(tmp_path, patterns, counted):
    (tmp_path / "d/e").mkdir(parents=True)
    (tmp_path / ".dockerignore").write_text(patterns)
    found = []
    for name in ("a.md", "d/a.md", "d/e/f"):
        before = context.compute_context_digest(tmp_path, None)
        (tmp_path / name).touch()
        found += [name] if context.compute_context_digest(tmp_path, None) != before else []
    assert found == counted.split()


def test_file_counts_if_either_builder_sends_it(tmp_path):
    (tmp_path / ".dockerignore").write_text("a")
    (tmp_path / "Dockerfile.dockerignore").write_text("b")
    digests = {context.compute_context_digest(tmp_path, tmp_path / "Dockerfile")}
    for name in "ab":
        os.mkfifo(tmp_path / name)  # reading it would hang
        digests.add(context.compute_context_digest(tmp_path, tmp_path / "Dockerfile"))
    assert len(digests) == 3
