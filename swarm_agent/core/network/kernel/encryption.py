"""The namespace where the tunnels of encrypted networks start. Its only way out is a WireGuard device.

Owns ``ov-wg`` and the device in it, ``swarm-wg``. Tunnels whose outer sockets are there (``links``) can neither send in clear nor receive anything that
no peer has sealed, whatever the host's rules and routes are. The device's own socket stays in the host's namespace, where the device was made: by the kernel,
or by ``wireguard-go`` (``swarm-agent-wireguard.service``) if that has no WireGuard. Runs in the worker thread.

The device fits the largest MTU of any network. With a smaller one, VXLAN would respond with ICMP errors,
which do not reach a client through a virtual IP.
"""

from __future__ import annotations

import errno
import os
import time
from typing import Final

from swarm_agent.core.network.kernel import links, namespaces
from swarm_agent.core.network.kernel.handshakes import Handshakes
from swarm_agent.core.network.kernel.namespace_handles import NamespaceHandles, Spaces
from swarm_agent.core.network.kernel.netlink_format import Route
from swarm_agent.core.network.kernel.wireguard import (
    Control,
    Device,
    DeviceChange,
    KernelControl,
    UserspaceControl,
    kernel_has_it,
    public_key,
    update,
)
from swarm_agent.core.network.model.contract import WIREGUARD_NETNS
from swarm_agent.core.network.model.plan import EncryptionPlan
from swarm_agent.core.objects.examination import Trouble

DEVICE: Final = "swarm-wg"
_IN_KERNEL: Final = "wireguard"  # the kind of link
_NO_KEY: Final = bytes(32)
_SETTLED_S: Final = 10
_NOTICE_S: Final = 0.25  # for wireguard-go to read a new MTU, which it does not acknowledge


class Encryption:
    """``port``: of UDP, where other hosts reach this one."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._keys: tuple[bytes, ...] = ()  # private; the newest first
        self._made_at: dict[bytes, float] = {}  # when a peer was first set up (time.monotonic), by key
        self._handshakes = Handshakes()

    def use_key(self, private_key: bytes) -> None:
        """Take over a new private key; the last one is used until the other hosts know the new one."""
        if private_key not in self._keys:
            self._keys = (private_key, *self._keys[:1])

    def get_public_key(self) -> bytes:
        """The key for other hosts; empty before ``use_key``."""
        return public_key(self._keys[0]) if self._keys else b""

    def make(self, spaces: Spaces, wanted: EncryptionPlan, *, following: bool = False) -> None:
        """Set everything up, or check and repair it. ``following``: as for ``wireguard.update``."""
        space = spaces.ensure(WIREGUARD_NETNS)
        links.keep_sysctls(WIREGUARD_NETNS, {"net/ipv4/ip_forward": "0", "net/ipv4/conf/all/rp_filter": "0"})
        route = space.route
        route.forget()
        route.ensure_link("lo")
        device = route.links().get(DEVICE)
        if device is not None and device.kind != _IN_KERNEL and device.group != wanted.mtu:
            _return_to_host(space)
        if DEVICE not in route.links():
            _fetch(spaces.host(), space, wanted.mtu)
        with namespaces.entered(WIREGUARD_NETNS):
            control = _control(space)
            have = control.read()
            self._handshakes.observe(have.heard, time.monotonic(), time.time())
            if expired := self._handshakes.take_expired(time.monotonic()):
                control.write(DeviceChange(remove=expired))
                have = control.read()
            changed = update(have, self._key_for(wanted, have), self.port, wanted.peers, following=following)
            if changed is not None:
                control.write(changed)
        now = time.monotonic()
        self._made_at = {key: self._made_at.get(key, now) for key in wanted.peers}
        route.ensure_link(DEVICE, mtu=wanted.mtu)
        route.set_addresses(DEVICE, [f"{wanted.address}/32"])
        links.equal_routes(route, {Route("0.0.0.0/0", DEVICE)})

    def _key_for(self, wanted: EncryptionPlan, have: Device) -> bytes | None:
        """The private key of which the others know the public half; None: that of the device."""
        if have.public_key == wanted.key:
            return None
        known = next((key for key in self._keys if public_key(key) == wanted.key), None)
        return known or next(iter(self._keys), None)

    def drop(self, spaces: Spaces) -> None:
        """Remove the namespace. A device of wireguard-go is returned to the host without its keys, because the program ends with it."""
        if not spaces.knows(WIREGUARD_NETNS) and not namespaces.usable(WIREGUARD_NETNS):
            return
        space = spaces.get(WIREGUARD_NETNS)
        device = space.route.links().get(DEVICE)
        if device is not None and device.kind == _IN_KERNEL:
            space.route.delete_link(DEVICE)
        elif device is not None:
            control = UserspaceControl(DEVICE)
            control.write(DeviceChange(private_key=_NO_KEY, remove=tuple(control.read().peers)))
            _return_to_host(space)
        self._made_at.clear()
        self._handshakes = Handshakes()
        spaces.close(WIREGUARD_NETNS)
        namespaces.remove(WIREGUARD_NETNS)

    def troubles(self, spaces: Spaces, wanted: EncryptionPlan) -> list[Trouble]:
        """One for each peer that does not answer. What is wrong on this host is found when that is checked."""
        reached = self._list_reached(spaces)
        if reached is None:
            return []
        settled = time.monotonic() - _SETTLED_S
        return [
            Trouble(
                code="TUNNEL_CLOSED",
                entry=f"encrypted tunnel to {peer.endpoint}",
                what=f"{peer.endpoint} is unreachable through the encrypted tunnel (UDP {peer.port})",
            )
            for key, peer in wanted.peers.items()
            if key not in reached and key not in wanted.unused and self._made_at.get(key, settled) <= settled
        ]

    def list_handshakes(self, spaces: Spaces, wanted: EncryptionPlan) -> tuple[int, ...]:
        """Return the numbers of the peers with a recent handshake, which proves the path in both directions."""
        reached = self._list_reached(spaces) or ()
        return tuple(sorted(number for key, number in wanted.on_trial.items() if key in reached))

    def _list_reached(self, spaces: Spaces) -> set[bytes] | None:
        """Return the keys of the peers with a recent handshake; None if the device cannot be read."""
        try:
            with namespaces.entered(WIREGUARD_NETNS):
                heard = _control(spaces.get(WIREGUARD_NETNS)).read().heard
        except (OSError, KeyError):
            return None
        self._handshakes.observe(heard, time.monotonic(), time.time())
        return self._handshakes.list_reached(time.monotonic())


def has_wireguard() -> bool:
    return kernel_has_it() or UserspaceControl(DEVICE).answers()


def _control(space: NamespaceHandles) -> Control:
    kind = space.route.links()[DEVICE].kind
    return KernelControl(DEVICE) if kind == _IN_KERNEL else UserspaceControl(DEVICE)


def _return_to_host(space: NamespaceHandles) -> None:
    host = namespaces.hold()
    try:
        space.route.move_link(DEVICE, host)
    finally:
        os.close(host)


def _announce_mtu(host: NamespaceHandles, mtu: int) -> None:
    """Set the MTU in the host's namespace, the only one in which wireguard-go notices it.

    The program pads packets up to the MTU that it knows, so with another one they can exceed the link's. The
    device's group records the announced value, so that a restart of the agent does not interrupt the tunnels.
    """
    program = UserspaceControl(DEVICE)
    program.read()  # it responds only after it has set its own default
    host.route.set_mtu(DEVICE, mtu)
    time.sleep(_NOTICE_S)
    program.read()  # a program that was not scheduled meanwhile has now run
    host.route.set_group(DEVICE, mtu)


def _fetch(host: NamespaceHandles, space: NamespaceHandles, mtu: int) -> None:
    """Move the device from the host to its namespace; make it first if the kernel can."""
    host.route.forget()
    if DEVICE not in host.route.links():
        if not kernel_has_it():
            raise OSError(
                errno.ENODEV,
                "encrypted networks need WireGuard: this host's kernel has none, and wireguard-go does not run (systemctl status swarm-agent-wireguard)",
            )
        host.route.make_wireguard(DEVICE)
    if host.route.links()[DEVICE].kind != _IN_KERNEL:
        _announce_mtu(host, mtu)
    host.route.move_link(DEVICE, space.held)
    space.route.forget()
