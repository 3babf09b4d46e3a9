"""The manual's examples build on a machine without buildx."""

import pytest

from devtools.hosts.images import notes
from tests.cluster.builds.workstation import Workstation
from tests.cluster.network.lab import ROOT
from tests.cluster.swarm_lab import swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.part("cluster-services")]
PREFIX = "images.test/"


@pytest.mark.parametrize(
    "dockerfile", sorted(ROOT.glob("examples/**/Dockerfile")), ids=lambda path: path.parent.name
)
def test_example_builds_with_the_classic_builder(dockerfile, tmp_path):
    base = next(image for image in notes.build() if image.name.startswith("python:"))
    (tmp_path / "base.tar").write_bytes(base.archive(PREFIX + base.name))
    with swarm_lab(tmp_path, (1,), agents=False, engines={1: "28"}) as lab:
        laptop = Workstation(lab[1])
        laptop.run("docker", "load", "-i", tmp_path / "base.tar")
        options = ("--network=none", f"--build-arg=IMAGE_PREFIX={PREFIX}", f"--tag={PREFIX}example")
        assert "Step 1/" in laptop.run("docker", "build", *options, dockerfile.parent, DOCKER_BUILDKIT="0")
        owns_files = "test -O Dockerfile"
        laptop.run("docker", "run", "--rm", "--network=none", f"{PREFIX}example", "sh", "-c", owns_files)
