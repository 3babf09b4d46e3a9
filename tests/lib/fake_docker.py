"""A docker command for the tests of builds."""

import json
import os
import sys
from pathlib import Path

from tests.lib.saved_images import digest, list_members, make_config, make_tar

LAYER = make_tar({"app": b"one"})


class FakeDocker:
    """A fake docker command, whose builds give the image of the last call of ``produce``."""

    def __init__(self, folder):
        self.folder = folder
        (folder / "docker").symlink_to(Path(__file__).with_name("fake_docker.sh"))
        self.environment = {
            "PATH": f"{folder}:{os.environ['PATH']}",
            "DOCKER_CONFIG": str(folder),
            "FAKE_DOCKER": str(folder),
            "FAKE_PYTHON": sys.executable,
        }
        self.write(help="--load --secret", calls="", contexts="", info_current="20.10.24 inactive")
        self.produce()

    def write(self, **files):
        for name, text in files.items():
            (self.folder / name.replace("_", ".")).write_text(text)

    def produce(self, layer=LAYER, created="1", architecture="amd64", **settings):
        config = make_config([layer], architecture, created=created, config=settings)
        archive = list_members("oci", {"swarm.internal/shop/web:build-0": [(config, [layer])]})
        (self.folder / "archive").write_bytes(make_tar(archive))
        shown = {"Os": "linux", "Architecture": architecture, "RootFS": {"Layers": [digest(layer)]}}
        self.write(inspect=json.dumps({**shown, "Config": {"Hostname": "", "Cmd": None, **settings}}))

    def calls(self, verb):
        lines = (self.folder / "calls").read_text().splitlines()
        return [line for line in lines if line.startswith(verb) and "--help" not in line]
