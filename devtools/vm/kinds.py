"""The kinds of virtual machine, as data."""

from __future__ import annotations

from dataclasses import dataclass

_COMMON = (
    "zstd,systemd,systemd-sysv,systemd-resolved,udev,dbus,kmod,e2fsprogs,procps,"
    "openssh-server,sudo,ca-certificates,python3,python3-apt,python3-venv,docker.io,"
    "iproute2,iptables,nftables,conntrack,wireguard-tools,tcpdump,curl,iputils-ping"
)
_TRIXIE = "docker-cli,linux-sysctl-defaults"


@dataclass(frozen=True)
class MachineKind:
    suite: str
    extra_packages: str
    architecture: str = "amd64"
    cpus: int = 1
    selinux: bool = False
    kernel_suite: str = ""  # another release whose kernel it boots
    slow_agent: bool = False  # its unit gets more time and no priority
    engine: str = ""  # a release in place of the suite's
    has_volume_tools: bool = False
    runs_demo: bool = False  # it is a user's own machine, with a clone in place of the agent

    @property
    def packages(self) -> str:
        return f"linux-image-{self.architecture},{_COMMON},{self.extra_packages}"


KINDS = {
    "bookworm": MachineKind("bookworm", "apparmor"),
    "trixie": MachineKind("trixie", f"apparmor,{_TRIXIE}"),
    "engine28": MachineKind("trixie", f"apparmor,{_TRIXIE}", engine="28", has_volume_tools=True),
    "demo": MachineKind("trixie", f"apparmor,{_TRIXIE}", engine="28", runs_demo=True),
    "linux5": MachineKind("bookworm", "apparmor", kernel_suite="bullseye", slow_agent=True),
    "selinux": MachineKind("trixie", f"selinux-policy-default,{_TRIXIE}", selinux=True, cpus=2),
    "arm64": MachineKind("bookworm", "apparmor,busybox-static", architecture="arm64", slow_agent=True),
}
