"""Loads the member that the state directory describes, at a start of the daemon or after an unlock."""

from __future__ import annotations

import logging
from pathlib import Path

import msgspec

from swarm_agent.core.api.docker.swarm import NOT_LOCKED
from swarm_agent.core.ca.identity_files import load_identity
from swarm_agent.core.ca.key_file import Entropy, LockedKeys, load_keys, remove_keys
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.node.enrollment import PlainUnavailable
from swarm_agent.core.node.lifecycle import Event
from swarm_agent.core.node.membership import (
    ConvertKeys,
    MembershipRecord,
    load_membership,
    save_membership,
    upgrade_membership,
)
from swarm_agent.core.node.state import NodeStateFiles

log = logging.getLogger(__name__)


class StoredMember:
    def __init__(self, config: AgentConfig, entropy: Entropy, convert: ConvertKeys) -> None:
        self._config = config
        self._entropy = entropy
        self._convert = convert
        self._state_dir = Path(config.state_dir)
        self.files: NodeStateFiles | None = None  # of the member to be started
        self.locked: LockedKeys | None = None  # keys that need the unlock key

    def find(self) -> Event | None:
        membership = load_membership(self._state_dir, self._convert)
        if membership is None:
            return None
        if membership.phase != "member":
            log.warning("a change of this host's membership was interrupted (phase: %s)", membership.phase)
            return Event.FOUND_REMAINS
        upgrade_membership(self._state_dir, membership, self._convert)
        membership = self._readdressed(membership)
        keys = load_keys(self._state_dir, self._entropy)
        if isinstance(keys, LockedKeys) and membership.role == "worker" and self._drop_a_workers_lock():
            keys = None
        if isinstance(keys, LockedKeys):
            log.warning(
                'the keys of this manager are locked: use "docker swarm unlock". Containers keep running'
            )
            self.locked = keys
            return Event.FOUND_LOCKED
        identity = load_identity(self._state_dir, keys)
        if identity is None:
            log.error(
                "%s/certificates is missing: this host is in no swarm until it joins one again",
                self._state_dir,
            )
            return None
        self.files = NodeStateFiles(self._state_dir, membership, identity, keys)
        return Event.FOUND_MEMBER

    def _drop_a_workers_lock(self) -> bool:
        """Remove key files that an interrupted demotion left unused; return whether there were any."""
        try:
            identity = load_identity(self._state_dir, None)
        except ValueError:
            return False
        if identity is None or identity.subject.role != "worker":
            return False
        remove_keys(self._state_dir)
        return True

    def _readdressed(self, membership: MembershipRecord) -> MembershipRecord:
        """Apply a changed ``advertise_addr`` of the configuration. The next session reports it."""
        host = self._config.advertise_addr
        if host != membership.outdated_addr:  # the same address may be configured again later
            membership = msgspec.structs.replace(membership, outdated_addr="")
        elif self._config.follow_address:
            return membership
        if not host or host == membership.advertise_host:
            return membership
        log.warning("the address of this host changes from %s to %s", membership.advertise_host, host)
        moves = membership.data_addr == membership.advertise_host
        moved = msgspec.structs.replace(
            membership, advertise_host=host, data_addr=host if moves else membership.data_addr
        )
        try:
            save_membership(self._state_dir, moved)
        except OSError as err:  # continue on a full disk: the next start applies the configuration again
            log.error("cannot save the new address, free some space in %s: %s", self._state_dir, err)
        return moved

    def unlock(self, unlock_key: bytes) -> None:
        membership = load_membership(self._state_dir, self._convert)
        if self.locked is None or membership is None:
            raise HttpError(409, NOT_LOCKED)
        keys = self.locked.unlock(unlock_key)
        try:
            identity = load_identity(self._state_dir, keys)
        except ValueError as err:
            raise PlainUnavailable(str(err)) from err
        if identity is None:
            raise PlainUnavailable(
                f"{self._state_dir}/certificates is missing. Leave the swarm with --force and join it "
                "again. On the only manager, that erases the swarm's state, so restore all of "
                f"{self._state_dir} instead, or first make sure that you have a backup of the swarm"
            )
        log.info("the keys of this manager are unlocked")
        self.locked = None
        self.files = NodeStateFiles(self._state_dir, membership, identity, keys)
