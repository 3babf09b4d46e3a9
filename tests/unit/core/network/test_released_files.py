"""netd serves running containers from the files of the release before it, until the daemon rewrites them."""

import dataclasses

import msgspec
import pytest

from devtools.released import DISK_FIXTURES, RECORDED
from swarm_agent.core.network import state_files
from tests.fixtures.disks.node import write_tree
from tests.lib.released_state import load_fixture


@pytest.mark.parametrize("commit", RECORDED)
def test_every_entry_has_its_recorded_values(tmp_path, commit):
    fixture = load_fixture(commit, DISK_FIXTURES)
    write_tree(tmp_path, {name: data for name, data in fixture["tree"].items() if "state/net" in name})
    files = state_files.StateFiles(tmp_path / "state/net")
    assert len(fixture["network"]) >= 6
    for name, recorded in fixture["network"].items():
        kind, single = getattr(state_files, name), f"get_{name.removesuffix('Entry').lower()}"
        entry = files.get(kind, "key") if kind.folder else getattr(files, single)()
        assert msgspec.json.decode(msgspec.json.encode(dataclasses.asdict(entry))).items() >= recorded.items()
