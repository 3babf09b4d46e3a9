"""A node whose tasks are processes of this machine, for backups of volumes that are in use. Needs root."""

import contextlib
import json
import os
import subprocess
import sys
import threading
from types import SimpleNamespace

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.data.node.engine_volumes import MountingContainer
from tests.lib.local_backups import LocalNode

USER = 65534
# The programs and the tests' directories are in root's private folders.
AS_USER = ("setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "--securebits=+no_setuid_fixup")
AS_USER += ("--inh-caps=+dac_override,+dac_read_search", "--ambient-caps=+dac_override,+dac_read_search")
_DOCKER = """
import json, os, resource, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))  # Engine 29
task = json.load(open(sys.argv[0] + ".json"))
words = sys.argv[2:]
options = dict(word.split("=", 1) for word in words if word.startswith("--") and "=" in word)
if words[0] == "exec":
    passed = {word[6:]: os.environ[word[6:]] for word in words if word.startswith("--env=")}
    command = [word for word in words if not word.startswith("--env=")][2:]
    os.execvpe(command[0], command, task["image"] | task["env"] | passed)
assert options["--user"] == "65534:65534"
os.chdir(options["--mount"].split(",")[1].removeprefix("source="))
command = [*task["prefix"], options["--entrypoint"], *words[words.index("image") + 1 :]]
if "--memory" in options:  # the scratch server of a verification
    command = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", *command]
os.execvpe(command[0], command, task["image"])
"""


class _Engine(EngineClient):
    socket_path = "unused"

    def __init__(self):
        self.container, self.image = None, {}

    async def call(self, method, path, **options):
        if path == "/info" or path.endswith("-load/json"):
            return {"MemoryLimit": True, "State": {}}
        if path.startswith("/volumes/"):
            return None
        return {"Config": self.image} if path.startswith("/images/") else self.container


class LiveNode(LocalNode):
    """``restore`` fills a new directory, and makes that the volume."""

    def __init__(self, root, monkeypatch):
        super().__init__(root)
        self.policy = replace(self.policy, consistency="auto")
        self.step = replace(self.step, image="image")
        self.engine, self.volumes, self.images = _Engine(), self, SimpleNamespace(ensure=self._ensure)
        self._docker = root / "bin/docker"
        self._docker.parent.mkdir()
        self._docker.write_text(f"#!/usr/bin/env -S '{sys.executable}' -IS" + _DOCKER)
        self._docker.chmod(0o755)
        monkeypatch.setenv("PATH", str(self._docker.parent), prepend=":")
        os.chown(self.data, USER, USER)

    def declare_task(self, command, env, image_env):
        """Describe a task that has the volume at the same path as this machine."""
        self._docker.with_suffix(".json").write_text(
            json.dumps({"env": env, "image": image_env, "prefix": AS_USER})
        )
        variables = [f"{name}={value}" for name, value in env.items()]
        self.engine.container = {
            "Image": "image",
            "Config": {"Cmd": command, "Env": variables, "WorkingDir": str(self.data)},
            "HostConfig": {},
            "Mounts": [{"Type": "volume", "Name": "db", "Destination": str(self.data), "RW": True}],
        }

    def restore(self):
        self.data.rename(self.root / f"former-{len(list(self.root.iterdir()))}")
        self.data.mkdir()
        self.run("fetch", operation="restore")

    def list_files(self):
        return sorted(str(path.relative_to(self.data)) for path in self.data.rglob("*") if not path.is_dir())

    async def _ensure(self, image, logins, **options):
        return image

    async def get(self, name):
        return SimpleNamespace(name=name, in_pool=False)

    async def list_users(self, volume):
        task = MountingContainer("task", "task", is_task=True, running=True, writable=True)
        return [task] if self.engine.container else []

    @contextlib.asynccontextmanager
    async def stage(self, step, *, empty):
        yield self.data


@contextlib.contextmanager
def repeating(action, pause_s=0.1):
    """Call a function throughout the block, which fails if any call does."""
    done, errors = threading.Event(), []

    def repeat():
        try:
            while not done.wait(pause_s):
                action()
        except (AssertionError, OSError, subprocess.SubprocessError) as error:
            errors.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert not errors
