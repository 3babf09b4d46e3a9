"""Changes to the host itself: kernel modules and settings.

Owns a few sysctls in the host's namespace. Runs in the worker thread.
"""

from __future__ import annotations

import logging
import shutil
import subprocess
from pathlib import Path

from swarm_agent.core.network.kernel import host_ipv6, namespaces, rules
from swarm_agent.core.network.kernel.nft import Nft, NftError
from swarm_agent.core.network.model.contract import HOST_LINK
from swarm_agent.core.network.model.plan import HostIPv6, Kernel
from swarm_agent.core.objects.errors import SwarmError

log = logging.getLogger(__name__)

_MODULES = ("vxlan", "bridge", "veth", "br_netfilter", "nf_conntrack", "nf_tables")


class MissingPart(SwarmError):
    """The host lacks something that is required. The text says what to install or load."""


def prepare_kernel() -> None:
    """Load the kernel modules. Raises MissingPart if br_netfilter is still missing."""
    if shutil.which("modprobe"):
        subprocess.run(["modprobe", "-a", "-q", *_MODULES], capture_output=True, timeout=60, check=False)
    if not Path("/proc/sys/net/bridge/bridge-nf-call-iptables").exists():
        raise MissingPart(
            "the kernel has no br_netfilter: run `modprobe br_netfilter` on this host or, "
            "if it is a container, on the machine that runs it"
        )
    namespaces.set_sysctl("net/ipv4/ip_forward", "1")


def able() -> Kernel:
    """What the kernel can do beyond the basics. Logs what it lacks.

    The rules are tried in a temporary namespace, where other programs' tables cannot affect the result.
    """
    found = {}
    for name, text in rules.tests().items():
        try:
            with namespaces.entered_new():
                Nft().run(text)
            found[name] = True
        except OSError as error:  # no result; loading the real rules will report the cause
            log.warning("cannot test whether this host's kernel has %s, assuming so: %s", name, error)
            return Kernel(ipv6=host_ipv6.exists())
        except NftError as error:
            log.warning(f"this host's kernel lacks {name}, so the swarm's rules do not use it: {error}")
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
