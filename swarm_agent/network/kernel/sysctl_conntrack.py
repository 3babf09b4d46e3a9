"""Changes to the host itself: kernel settings and the removal of tracked connections.

Owns a few sysctls in the host's namespace. Runs in the worker thread.
"""

from __future__ import annotations

import logging
import shutil
import subprocess
from pathlib import Path

import msgspec

from swarm_agent.network.kernel import host_ipv6, namespaces, rules
from swarm_agent.network.kernel.nft import Loader, NftError
from swarm_agent.network.model.changes import Cut
from swarm_agent.network.model.contract import HOST_LINK
from swarm_agent.network.model.plan import HostIPv6, Kernel
from swarm_agent.objects.ipv6 import Subnets6, ipv6_on

log = logging.getLogger(__name__)

_MODULES = ("vxlan", "bridge", "veth", "br_netfilter", "nf_conntrack", "nf_tables")


class MissingPart(Exception):
    """The host lacks something that is required. The text says what to install or load."""


def prepare_kernel() -> None:
    """Load the kernel modules. Raises MissingPart if br_netfilter is still missing."""
    if shutil.which("modprobe"):
        subprocess.run(["modprobe", "-a", "-q", *_MODULES], capture_output=True, timeout=60, check=False)
    if not Path("/proc/sys/net/bridge/bridge-nf-call-iptables").exists():
        raise MissingPart("the kernel has no br_netfilter: load the module (modprobe br_netfilter)")
    namespaces.set_sysctl("net/ipv4/ip_forward", "1")


def able(nft: Loader) -> Kernel:
    """What the kernel can do beyond the basics. Says what it lacks."""
    found = {}
    for name, text in rules.tests().items():
        try:
            nft.run(text)
            found[name] = True
        except NftError as error:
            log.warning(f"this host's kernel lacks {name} for the swarm's rules, which do without: {error}")
            found[name] = False
    found["ipv6"] = found["ipv6"] and host_ipv6.exists()
    return Kernel(**found)


def open_host_link() -> list[str]:
    """Kernel settings of ``swarm0``: allow packets from 127.0.0.1 out, and answers that arrive on another link. Returns those that differed."""
    settings = {"rp_filter": "0", "route_localnet": "1", "send_redirects": "0"}
    return namespaces.set_sysctls({f"net/ipv4/conf/{HOST_LINK}/{key}": v for key, v in settings.items()})


def keep_host_sysctls(ipv6: HostIPv6 | None) -> list[str] | None:
    """Restore kernel settings of the host. Returns those that had changed; None if ``swarm0`` is missing."""
    try:
        changed = namespaces.set_sysctls({"net/ipv4/ip_forward": "1"}) + open_host_link()
        if ipv6 is not None and host_ipv6.forward(wanted=ipv6.outside):
            changed.append("net/ipv6/conf/all/forwarding")
    except FileNotFoundError:
        return None
    return changed


# --- tracked connections


def cut(netns: str | None, cuts: tuple[Cut, ...], subnets6: Subnets6 = ()) -> None:
    """Remove tracked connections, if there are any. ``netns``: None for the host's own namespace; ``subnets6``: of the network."""
    if subnets6:
        cuts += tuple(_by_ipv6(one, subnets6) for one in cuts)
    if not cuts:
        return
    if not shutil.which("conntrack"):
        log.warning(
            "connections to stopped tasks remain until they time out: install the program conntrack (package conntrack)"
        )
        return
    if netns is None:
        _cut(cuts)
        return
    with namespaces.entered(netns):
        _cut(cuts)


def _by_ipv6(cut: Cut, subnets6: Subnets6) -> Cut:
    vip, backend = (address and ipv6_on(subnets6, address) for address in (cut.vip, cut.backend))
    return msgspec.structs.replace(cut, vip=vip, backend=backend, family="ipv6")


def _cut(cuts: tuple[Cut, ...]) -> None:
    for one in cuts:
        arguments = ["conntrack", "-D", "-f", one.family]
        if one.protocol:
            arguments += ["-p", one.protocol]
        if one.vip:
            arguments += ["--orig-dst", one.vip]
        if one.port:
            arguments += ["--orig-port-dst", str(one.port)]
        if one.backend:
            arguments += ["--reply-src", one.backend]
        done = subprocess.run(arguments, capture_output=True, text=True, timeout=60, check=False)
        if done.returncode not in {0, 1} or (done.returncode == 1 and "0 flow entries" not in done.stderr):
            log.warning(f"conntrack cannot remove the connections of {one}: {done.stderr.strip()}")
