"""The state files of a member, cut short between any two writes."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from swarm_agent.core.ca import ca
from swarm_agent.core.ca.identity_files import NodeIdentity, load_identity
from swarm_agent.core.ca.key_file import KeyFile, load_keys
from swarm_agent.core.ca.root import make_root
from swarm_agent.core.ca.unlock import new_unlock_key
from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.core.node.state import NodeStateFiles, begin, forget
from swarm_agent.core.objects.stored.records import UnlockKey
from tests.lib.cut_files import Scissors
from tests.lib.fake_disk import PowerCut
from tests.lib.stored_forms import load_membership

ROOT = make_root(ca.SYSTEM)


def identity(role: str = "manager") -> NodeIdentity:
    key, csr = ca.make_request(ca.SYSTEM)
    cert, _ = ca.sign(ROOT, csr, ca.Subject("n1", role, "c1"), 3600 * 10**9, ca.SYSTEM)
    return NodeIdentity(key, cert, ROOT.cert)


def record(role: str = "manager") -> MembershipRecord:
    return MembershipRecord(
        cluster_id="c1", node_id="n1", role=role, advertise_host="192.0.2.1", data_addr="192.0.2.1"
    )


def member(folder: Path, unlock: UnlockKey | None = None) -> NodeStateFiles:
    """A manager with a log."""
    node_files = begin(folder, record(), identity(), unlock or UnlockKey(), os.urandom)
    node_files.remember(phase="member", raft_id=7)
    node_files.raft_dir.mkdir()
    (node_files.raft_dir / "log").write_text("of member 7")
    return node_files


def log_of(folder: Path) -> int:
    """The Raft member whose log lies there, 0 for none."""
    return 7 if (folder / "raft" / "log").exists() else 0


def each_prefix(folder: Path, change: Callable[[Path], None], check: Callable[[Path], None]) -> int:
    """Let ``change`` be cut short after no write, one, two, ... each in a folder of its own; how many writes there are."""
    for writes in range(30):
        place = folder / str(writes)
        place.mkdir()
        scissors = Scissors(place, writes)
        try:
            with scissors():
                change(place)
        except PowerCut:
            check(place)
        else:
            check(place)
            return writes
    raise AssertionError("it never ends")


@pytest.mark.parametrize("locked", [False, True])
def test_what_is_begun_is_marked_as_unfinished_from_the_first_write_on(tmp_path: Path, locked: bool) -> None:
    unlock = UnlockKey(key=new_unlock_key(ca.SYSTEM.bits), version=1) if locked else UnlockKey()

    def check(folder: Path) -> None:
        membership = load_membership(folder)
        if membership is not None:
            assert membership.phase == "joining"
        else:
            assert [p.name for p in folder.rglob("*") if p.is_file()] in ([], [".membership.json.copy.new"])

    def change(folder: Path) -> None:
        begin(folder, record(), identity(), unlock, os.urandom)

    assert each_prefix(tmp_path, change, check) >= 4


def is_whole(folder: Path) -> bool:
    keys = load_keys(folder)
    assert isinstance(keys, KeyFile)
    return log_of(folder) == 7 and load_identity(folder, keys) is not None


@pytest.mark.parametrize("marked", [False, True])
def test_what_is_forgotten_in_part_is_no_member_any_more(tmp_path: Path, marked: bool) -> None:
    def change(folder: Path) -> None:
        shutil.copytree(made, folder, dirs_exist_ok=True)
        forget(folder)

    made = tmp_path / "made"
    made.mkdir()
    node_files = member(made)
    if marked:
        node_files.mark_leaving()
    begun = 0

    def check(folder: Path) -> None:
        nonlocal begun
        membership = load_membership(folder)
        if membership is None:
            begun += 1
        else:
            assert membership.phase == "leaving" or is_whole(folder)
        forget(folder)  # what a start does, or the next beginning
        assert [p for p in folder.rglob("*") if p.is_file()] == []

    assert each_prefix(tmp_path, change, check) >= 4
    assert begun


def test_a_log_is_never_left_without_its_id_nor_an_id_without_its_log(tmp_path: Path) -> None:
    """Raft takes an id back never: an empty log under a known id would be a voter that has forgotten its votes."""

    def check(folder: Path) -> None:
        membership = load_membership(folder)
        assert membership is not None
        assert membership.raft_id in (0, log_of(folder))

    def make(folder: Path) -> NodeStateFiles:
        node_files = NodeStateFiles(
            folder, msgspec.structs.replace(record(), raft_id=7, phase="member"), identity(), None
        )
        (folder / "membership.json").write_bytes(msgspec.json.encode(node_files.membership))
        node_files.raft_dir.mkdir()
        (node_files.raft_dir / "log").write_text("of member 7")
        return node_files

    assert each_prefix(tmp_path, lambda folder: make(folder).drop_log(), check) == 3


def test_a_new_raft_id_begins_without_the_log_of_a_former_one(tmp_path: Path) -> None:
    node_files = member(tmp_path)
    node_files.remember(raft_id=0)
    node_files.new_raft_id(8)
    assert (log_of(tmp_path), node_files.membership.raft_id) == (0, 8)


def test_one_that_cannot_write_that_it_leaves_is_no_member_once_both_records_of_it_are_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_files = member(tmp_path)

    def full(*args: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("swarm_agent.core.node.state.save_membership", full)
    node_files.mark_leaving()
    scissors = Scissors(tmp_path, 2)
    with pytest.raises(PowerCut), scissors():
        forget(tmp_path)
    assert load_membership(tmp_path) is None
