"""Loads the fixtures that released commits wrote (tests/fixtures/releases and disks)."""

import functools
import lzma
import tempfile
from pathlib import Path
from unittest import mock

import msgspec

from devtools.released import FIXTURES
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.manager.backup import unseal
from swarm_agent.core.node import state_check
from swarm_agent.core.store import Store
from swarm_agent.daemon import build_extensions
from swarm_agent.wiring.environment import FeatureEnvironment
from swarm_agent.wiring.stored_forms import STORED_FORMS
from tests.fixtures.releases.resume import resume_swarm, write_files

__all__ = ["RELEASES", "check_state", "install", "load_fixture", "open_store", "resume_swarm", "write_files"]

RELEASES = sorted(path.name.partition(".")[0] for path in FIXTURES.glob("*.xz"))
FILLED_LABELS = (
    "health.start-timeout",
    "logs",
    "ready-path",
    "update.route-errors",
    "volume-affinity",
    "unread-image",
)


def omit_filled(services):
    """Remove from the response of a release what the conversion removes: the defaults that it filled in."""
    for spec in (one[key] for one in services for key in ("Spec", "PreviousSpec") if key in one):
        if spec["Labels"].get("swarm-agent.defaults") == "recommended":
            for name in FILLED_LABELS:
                spec["Labels"].pop(f"swarm-agent.{name}", None)
            if spec.get("UpdateConfig", {}).get("Order") == "start-first":
                del spec["UpdateConfig"]["Order"]
                if "Monitor" not in spec["UpdateConfig"]:  # only the module has stored other settings
                    del spec["UpdateConfig"]
    return services


@functools.cache
def _decompress(path):
    return lzma.decompress(path.read_bytes())


def load_fixture(release, folder=FIXTURES):
    return msgspec.msgpack.decode(_decompress(folder / f"{release}.msgpack.xz"))


def install(directory, host):
    """Write a recorded host's state directory, and return its configuration."""
    write_files(directory, host["files"])
    write_files(directory / "raft", host["raft"])
    return AgentConfig(state_dir=str(directory))


def check_state(config, read_unlock_key=str):
    return state_check.check_state(config, build_extensions(FeatureEnvironment()), read_unlock_key)


def open_store(release, source="backup"):
    """Return a store with the release's unconverted rows. ``source``: "backup", or a manager's name."""
    fixture, store = load_fixture(release), Store(reader=STORED_FORMS.state)
    if source == "backup":
        _, meta, pieces = unseal(fixture["backup"], fixture["backup_key"])
        store.restore(meta.index, pieces)
        return store
    with tempfile.TemporaryDirectory() as folder, mock.patch.object(state_check, "Store", return_value=store):
        check_state(install(Path(folder), fixture["hosts"][source]))
    return store
