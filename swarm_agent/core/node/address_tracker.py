"""Follows the host's new address when it loses one that the swarm uses, or reports the loss."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import NamedTuple

from swarm_agent.core.agent.conditions import LocalConditions
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.environment import Environment
from swarm_agent.core.network.model.contract import HOST_LINK
from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.core.node.state import NodeStateFiles
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.conditions import ADDRESS_LOST

log = logging.getLogger(__name__)

REPLACED_S = 3.0  # an address counts as lost after this time if its device has another one
MISSING_S = 10.0  # otherwise: a DHCP client removes the address while the link flaps
RETRY_S = 1.0
_UNROUTED = ("127.", "169.254.")
_INTERNAL_DEVICES = ("docker", "br-", HOST_LINK)


class AddressLoss(NamedTuple):
    old: str
    device: str
    new: str  # on the same device; "" if it has none


def locate_addresses(membership: MembershipRecord, present: Mapping[str, str]) -> dict[str, str]:
    """Return the device on which each of the member's addresses was last seen. One behind NAT has none."""
    known = {**membership.address_devices, **present}
    return {addr: known[addr] for addr in (membership.data_addr, membership.advertise_host) if addr in known}


def find_losses(devices: Mapping[str, str], present: Mapping[str, str]) -> list[AddressLoss]:
    """Only an address on the same device is a successor: another device may lead to a public network."""
    usable = [addr for addr in present if not addr.startswith(_UNROUTED) and addr not in devices]
    return [
        AddressLoss(old, device, next((addr for addr in usable if present[addr] == device), ""))
        for old, device in devices.items()
        if old not in present
    ]


def list_outside(present: Mapping[str, str]) -> list[str]:
    """Return the addresses at which other hosts may reach this one."""
    return [
        addr
        for addr, device in present.items()
        if not addr.startswith(_UNROUTED) and not device.startswith(_INTERNAL_DEVICES)
    ]


def describe_loss(loss: AddressLoss, present: Mapping[str, str]) -> str:
    current = loss.new or ", ".join(list_outside(present)[:4]) or "no other address"
    return f"the host no longer has the address {loss.old} on {loss.device}; it now has {current}"


class AddressTracker:
    """``moved`` is called after the membership has changed."""

    def __init__(
        self,
        node_files: NodeStateFiles,
        config: AgentConfig,
        environment: Environment,
        conditions: LocalConditions,
        moved: Callable[[], None],
    ) -> None:
        self._node_files = node_files
        self._config = config
        self._environment = environment
        self._conditions = conditions
        self._moved = moved
        self._source = environment.addresses()
        self._present: dict[str, str] = {}
        self._missing_since: dict[str, float] = {}  # by address
        self._error = ""

    @property
    def local_addr(self) -> str:
        """An address that this host really has, by which the leader and people tell it from a copy."""
        membership, present = self._node_files.membership, self._present
        losses = find_losses(locate_addresses(membership, present), present)
        own = (membership.data_addr, *(loss.new for loss in losses), *list_outside(present))
        return next((addr for addr in own if addr in present), "")

    async def start(self) -> None:
        """Follow an address that changed while the agent was not running, before the first session."""
        await self._check(starting=True)

    async def run(self) -> None:
        """Check after each change of the host's addresses, until cancelled."""
        while True:
            if await self._check():
                await self._source.wait()
            else:
                await asyncio.sleep(RETRY_S)

    def close(self) -> None:
        self._source.close()

    async def _check(self, *, starting: bool = False) -> bool:
        """Return whether only a change of the addresses needs another check."""
        try:
            present = self._present = self._source.read()
        except (SwarmError, OSError) as err:
            self._log_once(f"cannot read the addresses of this host: {err}")
            return False
        membership, now = self._node_files.membership, asyncio.get_running_loop().time()
        devices = locate_addresses(membership, present)
        losses = find_losses(devices, present)
        self._missing_since = {loss.old: self._missing_since.get(loss.old, now) for loss in losses}
        follows = self._config.follow_address and membership.role == "worker"
        lost = []
        for loss in losses:
            settled = now - self._missing_since[loss.old] >= (REPLACED_S if loss.new else MISSING_S)
            if follows and loss.new and (settled or starting):
                await self._follow(loss, devices)
                return False
            if settled:
                lost.append(describe_loss(loss, present))
        self._conditions.set(ADDRESS_LOST, "; ".join(lost))
        if devices != membership.address_devices:
            await self._save(address_devices=devices)
        return not losses

    async def _follow(self, loss: AddressLoss, devices: Mapping[str, str]) -> None:
        log.warning("this host's address has changed from %s to %s; using the new one", loss.old, loss.new)
        membership = self._node_files.membership
        fields = ("advertise_host", "data_addr", "listen_host")
        changes: dict[str, object] = {
            name: loss.new for name in fields if getattr(membership, name) == loss.old
        }
        if self._config.advertise_addr == loss.old:
            changes["outdated_addr"] = loss.old
        moved = {loss.new if addr == loss.old else addr: device for addr, device in devices.items()}
        await self._save(address_devices=moved, **changes)
        self._conditions.set(ADDRESS_LOST, "")
        self._moved()

    async def _save(self, **changes: object) -> None:
        """On a full disk the change is kept in memory; the next start finds it again."""
        try:
            await self._environment.write_state(self._node_files.remember_or_keep, **changes)
        except OSError as err:
            self._log_once(f"cannot save this host's address in {self._node_files.state_dir}: {err}")

    def _log_once(self, error: str) -> None:
        if error != self._error:
            self._error = error
            log.error("%s", error)
