"""The state files that make this host a member: membership, certificate and private key, and the lock of a manager's keys.

A change that takes several writes orders them so that a restarted daemon can continue after any of them: ``MembershipRecord.phase`` brackets
becoming a member and ceasing to be one, and ``role`` and ``raft_id`` are written before the files they describe are removed.
"""

from __future__ import annotations

import logging
import shutil
from pathlib import Path

import msgspec

from swarm_agent.core.agent.session.refusal import REFUSAL_FILE
from swarm_agent.core.ca.identity_files import NodeIdentity, remove_identity, repair_identity, save_identity
from swarm_agent.core.ca.join_server import ManagerAddress
from swarm_agent.core.ca.key_file import Entropy, KeyFile, remove_keys, repair_keys
from swarm_agent.core.config import AUDIT_FOLDER as AUDIT
from swarm_agent.core.config import LEADER_LOSS_FILE, PULLED_IMAGES_FILE, SAVED_ENDPOINTS_FILE
from swarm_agent.core.node.address_hints import AddressHints
from swarm_agent.core.node.membership import (
    ConvertKeys,
    MembershipRecord,
    forget_membership,
    load_membership,
    repair_membership,
    save_membership,
)
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.stored.records import UnlockKey
from swarm_agent.core.system.durable_files import remove_written

log = logging.getLogger(__name__)

DESCRIPTION = "description"  # a file in the state directory
STOPPED_TASKS = "stopped-tasks"  # likewise


class NodeStateFiles:
    """Each change is written to disk before it becomes visible here."""

    def __init__(
        self, state_dir: Path, membership: MembershipRecord, identity: NodeIdentity, keys: KeyFile | None
    ) -> None:
        self.state_dir = state_dir
        self.hints = AddressHints(state_dir)
        self.membership = membership
        self._saved: MembershipRecord | None = membership  # the version on disk; None: not known
        self.identity = identity
        self.keys = keys  # of a manager; a demoted one has them until its certificate is a worker's

    @property
    def raft_dir(self) -> Path:
        return self.state_dir / "raft"

    def remember(self, **changes: object) -> None:
        """Change fields of the membership and save it."""
        changed = msgspec.structs.replace(self.membership, **changes)
        if changed != self._saved:
            try:
                save_membership(self.state_dir, changed)
            except OSError:
                self._saved = None  # a part may be on the disk
                raise
            self._saved = changed
        self.membership = changed

    def remember_or_keep(self, **changes: object) -> None:
        """Like ``remember``, but the change takes effect in memory even if OSError is raised."""
        try:
            self.remember(**changes)
        except OSError:
            self.membership = msgspec.structs.replace(self.membership, **changes)
            raise

    def hear_of(self, managers: tuple[ManagerAddress, ...]) -> None:
        """Save the managers' addresses. If the disk is full, keep them in memory only: the leader sends them again."""
        try:
            self.remember_or_keep(managers=managers)
        except OSError as err:
            log.error(
                "cannot save the addresses of the managers, free some space in %s: %s", self.state_dir, err
            )

    def take(self, identity: NodeIdentity) -> None:
        """Replace the certificate. Saved first, because a daemon that restarts after the old one has expired needs the new one."""
        save_identity(self.state_dir, identity, self.keys)
        self.identity = identity

    def have_keys(self, entropy: Entropy) -> KeyFile:
        """The manager's keys; creates them if this host has none yet."""
        if self.keys is None:
            self.keys = KeyFile.create(self.state_dir, entropy)
        return self.keys

    def drop_keys(self) -> None:
        """Remove the manager's keys: a worker's private key is stored unencrypted, and it has no log to encrypt."""
        if self.keys is not None:
            save_identity(self.state_dir, self.identity)
            remove_keys(self.state_dir)
            self.keys = None

    def drop_log(self) -> None:
        """Remove what a former manager has of the cluster's state. Its images stay: they may be the only copies."""
        self.give_up_log()
        shutil.rmtree(self.state_dir / AUDIT, ignore_errors=True)
        remove_written(self.state_dir / LEADER_LOSS_FILE)

    def give_up_log(self) -> None:
        """Remove the Raft log. Clear the Raft id first: a member with an empty log must never run under an id that has voted."""
        self.remember(raft_id=0, has_log=False)
        shutil.rmtree(self.raft_dir, ignore_errors=True)

    def new_raft_id(self, raft_id: int) -> None:
        """Become a new Raft member. A log that still exists belongs to an earlier member whose removal was interrupted."""
        shutil.rmtree(self.raft_dir, ignore_errors=True)
        self.remember(raft_id=raft_id, has_log=False)

    def mark_leaving(self) -> None:
        """From here on, a restarted daemon completes the departure. A full disk does not prevent leaving."""
        try:
            self.remember(phase="leaving")
        except OSError as err:
            log.warning("cannot record in %s that this host is leaving its swarm: %s", self.state_dir, err)


def read_stopped_tasks(state_dir: Path) -> frozenset[str]:
    """Return the ids of the tasks that the last shutdown stopped without the leader's order.

    Their containers may have exited with 0, which must not count as completion after the reboot.
    """
    try:
        return frozenset((state_dir / STOPPED_TASKS).read_text(errors="replace").split())
    except FileNotFoundError:
        return frozenset()
    except OSError as err:
        log.warning("cannot read which tasks the last shutdown stopped: %s", err)
        return frozenset()


def repair_files(state_dir: Path, convert: ConvertKeys) -> None:
    """Repair the files without which this host would lose its membership."""
    repair_membership(state_dir, convert)
    repair_keys(state_dir)
    repair_identity(state_dir)


def forget(state_dir: Path) -> None:
    """Remove all state files of the member. Safe to interrupt: a membership in phase "member" is removed first, one in phase "joining" or
    "leaving" last, so that a restarted daemon continues the removal."""
    try:
        membership = load_membership(state_dir, dict)  # only its phase counts
    except InvalidSpec:
        membership = None
    if membership is None or membership.phase == "member":
        forget_membership(state_dir)
    shutil.rmtree(state_dir / "raft", ignore_errors=True)
    shutil.rmtree(state_dir / AUDIT, ignore_errors=True)
    for name in (
        LEADER_LOSS_FILE,
        STOPPED_TASKS,
        PULLED_IMAGES_FILE,
        SAVED_ENDPOINTS_FILE,
        DESCRIPTION,
        REFUSAL_FILE,
    ):
        remove_written(state_dir / name)
    remove_identity(state_dir)
    remove_keys(state_dir)
    forget_membership(state_dir)


def begin(
    state_dir: Path, membership: MembershipRecord, identity: NodeIdentity, unlock: UnlockKey, entropy: Entropy
) -> NodeStateFiles:
    """Write the state files of a new member, in phase "joining": until ``remember(phase="member")``, a restarted daemon removes them.
    ``unlock`` locks a manager's keys before they are written."""
    forget(state_dir)
    membership = msgspec.structs.replace(membership, phase="joining")
    save_membership(state_dir, membership)
    keys: KeyFile | None = None
    if membership.role == "manager":
        keys = KeyFile.create(state_dir, entropy, unlock_key=unlock.key, lock_version=unlock.version)
    save_identity(state_dir, identity, keys)
    return NodeStateFiles(state_dir, membership, identity, keys)
