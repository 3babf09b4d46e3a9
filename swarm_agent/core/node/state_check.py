"""``swarm-agent --check-state``: reads the state directory as a start would, beside a running agent."""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

import msgspec

from swarm_agent.core.ca.identity_files import load_identity
from swarm_agent.core.ca.key_file import KeyFile, LockedKeys, load_keys
from swarm_agent.core.ca.unlock import parse_unlock_key
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.extensions import Extensions
from swarm_agent.core.node.membership import load_membership
from swarm_agent.core.raft.core.messages import EntryKind
from swarm_agent.core.raft.disk import RealDisk
from swarm_agent.core.raft.log import witness
from swarm_agent.core.raft.log.encryption import DataKey, DataKeys, SealedCodec
from swarm_agent.core.raft.log.snapshots import Owner
from swarm_agent.core.raft.log.store import Log, Recovered
from swarm_agent.core.store import Store

COPY_ATTEMPTS = 5


class StateReport(msgspec.Struct, rename="pascal"):
    """``required_level``: the feature level that a release must know to read this state."""

    role: str = "none"
    locked: bool = False  # no unlock key was given, so the log was not read
    records: int = 0
    required_level: int = 1


def check_state(
    config: AgentConfig, extensions: Extensions, read_unlock_key: Callable[[], str]
) -> StateReport:
    """Raise whatever would stop this release from reading and converting the state. Changes nothing."""
    directory = Path(config.state_dir)
    membership = load_membership(directory, extensions.stored_forms.convert_membership)
    if membership is None or membership.phase != "member":
        return StateReport()
    report = StateReport(membership.role)
    keys = load_keys(directory)
    if isinstance(keys, LockedKeys):
        if not (unlock_key := read_unlock_key().strip()):
            return StateReport(membership.role, locked=True)
        keys = keys.unlock(parse_unlock_key(unlock_key))
    if load_identity(directory, keys) is None:
        raise ValueError(f"{directory}/certificates is missing")
    if membership.role != "manager" or not any(directory.glob("raft/*")):
        return report
    if keys is None:
        raise ValueError(f"{directory}/keys.json is missing")
    log = _read_log(
        directory / "raft", Owner(membership.cluster_id, membership.node_id, membership.raft_id), keys
    )
    store = Store(skipped=config.skipped, reader=extensions.stored_forms.state)
    if log.snapshot is not None:
        store.restore(log.snapshot.index, log.snapshot_pieces)
    # Also entries beyond the stored commit index, which lags behind.
    for entry in log.entries:
        if entry.kind == EntryKind.DATA and entry.index > store.index:
            store.apply(entry.index, entry.term, entry.data)
    report.records = sum(map(len, store.tables.values()))
    report.required_level = store.feature_level
    extensions.load_manager().migrations.list_writes(store, store.now)
    return report


def _read_log(directory: Path, owner: Owner, keys: KeyFile) -> Recovered:
    """Opening a log repairs it, so this opens a copy. The copy is encrypted like the original."""
    codec = SealedCodec(DataKeys(tuple(DataKey(key.id, key.secret) for key in keys.keys.data)))
    for _ in range(COPY_ATTEMPTS):
        with tempfile.TemporaryDirectory(prefix="swarm-agent-") as scratch:
            files = _list_files(directory)
            with contextlib.suppress(FileNotFoundError):
                for path in files:
                    shutil.copy(path, scratch)
            if files == _list_files(directory):
                with contextlib.closing(RealDisk(Path(scratch))) as disk:
                    return Log.open(disk, owner, codec=codec)[1]
    raise OSError(f"the files in {directory} keep changing: try again")


def _list_files(directory: Path) -> list[Path]:
    """The witness comes first, so that its copy claims no more than the copied segments hold."""
    files = (path for path in directory.iterdir() if path.is_file() and path.suffix != ".tmp")
    return sorted(files, key=lambda path: (path.name != witness.NAME, path.name))
