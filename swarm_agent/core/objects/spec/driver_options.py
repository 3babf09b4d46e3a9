"""Driver options of overlay networks and of services' attachments: which have an effect, and their checks."""

from __future__ import annotations

import re
from collections.abc import Iterable

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.engine_needs import is_older
from swarm_agent.core.objects.spec.specs import NetworkCreate, TaskTemplate
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.underlay import ENCRYPTED_OPTION, MTU_OPTION, NODE_VNI
from swarm_agent.core.objects.wording import join_names

DOCKER_PREFIX = "com.docker.network."
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"
BINDING_OPTION = "com.docker.network.bridge.host_binding_ipv4"
SYSCTLS_OPTION = "com.docker.network.endpoint.sysctls"
_SYSCTL = re.compile(r"net\.(ipv4|ipv6|mpls)\.\w+\.(IFNAME|ifname)\.\w+=.+")
_FIRST_ENGINE_WITH_SYSCTLS = 27
_MAX_VNI = (1 << 24) - 1


def parse_vni(spec: NetworkCreate) -> int:
    """Return the VXLAN id that a network requests, or 0. Raises InvalidSpec."""
    text = (spec.options or {}).get(VNI_OPTION)
    if text is None:
        return 0
    path = f"Options.{VNI_OPTION}"
    for word in text.split(","):
        if not re.fullmatch("[0-9]{1,8}", word) or not 1 <= int(word) <= _MAX_VNI:
            raise InvalidSpec(f"invalid vxlan id value {word!r}: use a number from 1 to {_MAX_VNI}", path)
    vni = int(text.partition(",")[0])
    if vni == NODE_VNI and not spec.ingress:
        raise InvalidSpec(f"vxlan id {vni} is reserved for the node network: choose another", path)
    return vni


def list_ignored_options(spec: NetworkCreate) -> list[str]:
    known = (VNI_OPTION, MTU_OPTION, ENCRYPTED_OPTION)
    exceptions = {BINDING_OPTION: ", except on the ports of Compose files that you deploy with swarmctl"}
    return [
        f"network {spec.name}: option {key} has no effect{exceptions.get(key, '')}"
        for key in spec.options or ()
        if key not in known
    ]


def list_network_warnings(spec: NetworkCreate) -> list[str]:
    options, found = spec.options or {}, []
    if spec.ingress and parse_vni(spec) not in (0, NODE_VNI):
        found.append(f"published ports always use vxlan id {NODE_VNI}")
    elif "," in options.get(VNI_OPTION, ""):
        found.append(f"all subnets use the first vxlan id, {parse_vni(spec)}")
    return list_ignored_options(spec) + [f"network {spec.name}: {text}" for text in found]


def get_sysctls(template: TaskTemplate) -> dict[str, str]:
    """Return the endpoint sysctls by swarm network, in the engine's notation."""
    return {
        network.target or "": sysctls
        for network in template.networks or ()
        if network.target not in ("host", "bridge", "none")
        and (sysctls := (network.driver_opts or {}).get(SYSCTLS_OPTION))
    }


def check_sysctls(template: TaskTemplate) -> None:
    for sysctls in get_sysctls(template).values():
        for sysctl in sysctls.split(","):
            if not _SYSCTL.fullmatch(sysctl):
                raise InvalidSpec(
                    f"invalid endpoint sysctl {sysctl!r}: write it like net.ipv4.conf.IFNAME.log_martians=1",
                    "TaskTemplate.Networks",
                )


def list_attachment_warnings(template: TaskTemplate, nodes: Iterable[Node]) -> list[str]:
    sysctls = get_sysctls(template)
    ignored = {
        key
        for network in template.networks or ()
        for key in network.driver_opts or ()
        if key != SYSCTLS_OPTION or network.target not in sysctls
    }
    found = [f"driver option {key} of a network attachment has no effect" for key in sorted(ignored)]
    if sysctls and (old := sorted(node.description.hostname for node in nodes if _ignores_sysctls(node))):
        names = join_names(old)
        found.append(
            f"endpoint sysctls need Engine {_FIRST_ENGINE_WITH_SYSCTLS} and have no effect on {names}"
        )
    return found


def _ignores_sysctls(node: Node) -> bool:
    return is_older(node.description.engine_version, _FIRST_ENGINE_WITH_SYSCTLS)
