"""Turns the source guard on or off for this host, and keeps containers' bridge ports locked.

``kernel.source_rules`` has the rules, which are loaded and repaired with those of each network.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import threading
from collections.abc import Callable, Iterator, Mapping

from swarm_agent.core.network.kernel import links, namespaces, source_rules, veth
from swarm_agent.core.network.kernel.namespace_handles import NamespaceHandles
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import Link
from swarm_agent.core.network.kernel.nft import Nft, NftError
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.objects.ipv6 import NODE_SUBNET

log = logging.getLogger(__name__)

_OLD_KERNEL = "the kernel cannot lock bridge ports, which needs Linux 5.18"
_REFUSED = "nftables cannot load its bridge rules"


class SourceGuard:
    """``wanted``: the host's setting. With None, a host that lacks support runs unguarded without a fault."""

    def __init__(self, *, wanted: bool | None) -> None:
        self._wanted = wanted
        self._error: str | None = None  # why the kernel cannot enforce it; None until it was probed
        self._probing = threading.Lock()

    def is_active(self) -> bool:
        """Blocks for a moment the first time."""
        if self._wanted is False:
            return False
        with self._probing:
            if self._error is None:
                self._error = probe_kernel()
                if self._error:
                    level = logging.ERROR if self._has_fault() else logging.WARNING
                    log.log(level, "the source guard is off, because %s", self._error)
        return not self._error

    def _has_fault(self) -> bool:
        return bool(self._error and (self._wanted or not self._error.startswith((_OLD_KERNEL, _REFUSED))))

    def recover(self) -> bool:
        """Repeat a probe that may have failed because of ``nft``. Return whether the guard became active."""
        if not self._has_fault() or self._error == _OLD_KERNEL:
            return False
        self._error = probe_kernel()
        return not self._error

    def list_errors(self) -> list[Trouble]:
        what = f"the source guard is off, because {self._error}. Tasks can forge their addresses on this node"
        return [Trouble(code="NETWORK_BROKEN", entry="source guard", what=what)] if self._has_fault() else []

    def remove_if_inactive(self) -> None:
        """Remove the rules of an earlier process. Listing them first does not load the kernel's module."""
        if self.is_active():
            return
        for netns in filter(namespaces.usable, namespaces.names(links.PREFIX)):
            try:
                nft = Nft(netns)
                if f"table {source_rules.TABLE}" in nft.text("list tables").splitlines():
                    nft.run(source_rules.NO_TABLE)
            except (NftError, OSError) as error:
                log.warning("cannot check %s for rules of the source guard: %s", netns, error)


def probe_kernel() -> str:
    """Return why this host cannot enforce the guard, or "". It is tried in a temporary namespace."""
    try:
        with namespaces.entered_new(), Netlink() as route:
            here = namespaces.hold()
            try:
                route.make_veth("port", "peer", peer_netns_fd=here, mtu=1500)
            finally:
                os.close(here)
            route.make_bridge("br0", "02:00:00:00:00:01")
            route.set_link("port", master=route.index("br0"))
            route.lock_port("port", locked=True)
            if not route.links()["port"].locked:  # older kernels ignore the request
                return _OLD_KERNEL
            try:
                Nft().run(source_rules.build_table((NODE_SUBNET,)))
            except NftError as error:
                Nft().run("add table ip swarm")  # if that fails too, support is not the cause
                return f"{_REFUSED}: {str(error).splitlines()[0]}"
    except (NftError, OSError) as error:
        return f"the kernel could not be probed: {error}"
    return ""


def spare_running(verdicts: Mapping[str, bool]) -> None:
    """Exempt the unguarded containers that may have a right to it, before the rules are first loaded.

    ``verdicts``: as in ``keep_locks``, which guards the others as soon as they are known.
    """
    for netns in filter(namespaces.usable, namespaces.names(links.PREFIX)):
        try:
            with namespaces.entered(netns), Netlink() as route:
                for name, link in route.links().items():
                    if veth.is_port(name) and not link.locked and not link.group and verdicts.get(name, True):
                        with _tolerate_removal():
                            route.set_group(name, veth.EXEMPT_GROUP)
        except OSError as error:
            log.warning("cannot check %s for containers that the source guard exempts: %s", netns, error)


def keep_locks(
    space: NamespaceHandles,
    get_mac: Callable[[str], str],
    verdicts: Mapping[str, bool],
    *,
    guarded: bool,
    thorough: bool = True,
) -> None:
    """Lock or unlock the containers' ports. ``get_mac``: of the container behind a port; "" if unknown.

    ``verdicts``: whether a port is exempt. One that is not listed keeps its exemption, if it has one.
    ``thorough``: also check the ports that look right. That reads the entries of all the network's tasks.
    """
    route = space.route
    ports = [link for name, link in space.list_links().items() if veth.is_port(name) and link.master]
    if not thorough and all(_is_set(link, verdicts, guarded=guarded) for link in ports):
        return
    # A locked port passes nothing without its entry. Of two ports with one MAC, the newer one has it.
    bound = route.list_bound_ports() if guarded and ports else {}
    indexes, with_entry = {link.index for link in ports}, set(bound.values())
    for link in ports:
        was_exempt = link.group == veth.EXEMPT_GROUP
        is_exempt = verdicts.get(link.name, was_exempt)
        locked = guarded and not is_exempt
        with _tolerate_removal():
            if locked and (link.index not in with_entry or not link.locked):
                mac = get_mac(link.name)
                if mac and (bound.get(mac) == link.index or bound.get(mac) not in indexes):
                    route.bind_port(link.name, mac, sticky=True)
            if link.locked != locked:
                route.lock_port(link.name, locked=locked)
            if is_exempt != was_exempt:
                route.set_group(link.name, veth.EXEMPT_GROUP if is_exempt else 0)


def _is_set(link: Link, verdicts: Mapping[str, bool], *, guarded: bool) -> bool:
    is_exempt = link.group == veth.EXEMPT_GROUP
    return verdicts.get(link.name, is_exempt) == is_exempt and link.locked == (guarded and not is_exempt)


@contextlib.contextmanager
def _tolerate_removal() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENODEV:  # the link's container has just ended
            raise
