"""Create, start, power off and remove a set of QEMU machines on a network of their own."""

from __future__ import annotations

import ipaddress
import json
import os
import shlex
import shutil
import signal
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import Failure, run, wait_for
from devtools.vm import image
from devtools.vm.kinds import KINDS, MachineKind

NUMBERS = range(1, 10)
TEST_SUITES = {1: "trixie", 2: "bookworm"}
# The machines of each part of the test suite: kinds by number, the manager first.
PART_MACHINES = {
    "vm": TEST_SUITES,
    "vm-selinux": {3: "selinux"},
    "vm-arm64": {4: "linux5", 5: "arm64"},
    "vm-current": {6: "demo", 7: "engine28"},
}
SUBNET = ipaddress.IPv4Network(os.environ.get("SWARM_VM_SUBNET", "172.30.95.0/24"))
# Mitigations and address randomization make the emulator translate much more code.
_KERNEL_OPTIONS = (
    "root=/dev/vda ro quiet no_timer_check tsc=reliable mitigations=off norandmaps "
    "cryptomgr.notests systemd.ssh_auto=no modprobe.blacklist=lpc_ich,pcspkr,psmouse,evdev,button"
)


def _describe_hardware(kind: MachineKind) -> tuple[list[str], str]:
    """Return the start of QEMU's command line, and the name of the serial console."""
    if kind.architecture == "arm64":
        return ["qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a72"], "ttyAMA0"
    # Without these flags, /dev/kvm may open and yet never start a stock kernel.
    has_kvm = {"vmx", "svm"} & set(Path("/proc/cpuinfo").read_text().split())
    machine = f"q35,sata=off,smbus=off,accel={'kvm:tcg' if has_kvm else 'tcg'}"
    return ["qemu-system-x86_64", "-machine", machine], "ttyS0"


@dataclass(frozen=True)
class MachineSet:
    """Machines vm-1 to vm-9, at .11 to .19 of a subnet. Methods are named as those of ``HostSet``."""

    directory: Path = ROOT / ".cache" / "vm"
    subnet: ipaddress.IPv4Network = SUBNET

    def name(self, number: int) -> str:
        return f"vm-{number}"

    def address(self, number: int) -> str:
        return str(self.subnet[10 + number])

    def create(self, kinds: Mapping[int, str]) -> None:
        """Build the disks that are missing. ``kinds``: a key of ``KINDS`` by machine number."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        key = self.directory / "key"
        if not key.exists():
            run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)])
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._create, kinds, kinds.values()))
        keys = {self.address(number): self._folder(number) / "host_key" for number in NUMBERS}
        known = self.directory / "known_hosts"
        known.write_text("".join(f"{at} {path.read_text()}" for at, path in keys.items() if path.exists()))
        self._ssh_config.write_text(
            f'User root\nIdentityFile "{key}"\nUserKnownHostsFile "{known}"\nIdentitiesOnly yes\n'
            "BatchMode yes\nConnectTimeout 60\nServerAliveInterval 30\nKexAlgorithms curve25519-sha256\n"
            f'ControlMaster auto\nControlPersist 20\nControlPath "{self.directory}/%h"\n'
        )

    def start(self, *numbers: int) -> None:
        """Boot those that are powered off, and wait for SSH."""
        self._create_network()
        for number in numbers:
            if self._find_pid(number) is None:
                self._boot(number)
        pending = f"SSH on the machines (see {self.directory}/*/console)"
        wait_for(pending, lambda: all(map(self._responds, numbers)), timeout=900, every=1)

    def kill(self, number: int) -> None:
        """Cut the power: what the machine's kernel has not written to its disk is lost."""
        if pid := self._find_pid(number):
            os.kill(pid, signal.SIGKILL)
            run([*self.build_ssh_command(number), "-O", "exit"], check=False)
            wait_for(f"{self.name(number)} to exit", lambda: self._find_pid(number) is None, timeout=60)

    def down(self) -> None:
        """Remove the machines, their disks and their network."""
        for number in NUMBERS:
            self.kill(number)
        if (self.directory / self._netns).exists():
            run(["ip", "link", "delete", self._netns], check=False)
            run(["ip", "netns", "delete", self._netns], check=False)
        if self.directory.exists():
            shutil.rmtree(self.directory)

    def build_ssh_command(self, number: int) -> list[str]:
        return ["ssh", "-F", str(self._ssh_config), self.address(number)]

    def ssh(self, number: int, command: str, *, check: bool = True, timeout: float = 600) -> str:
        return run([*self.build_ssh_command(number), command], check=check, timeout=timeout).stdout

    def write_inventory(self, managers: Sequence[int], workers: Sequence[int]) -> Path:
        variables = {
            "ansible_python_interpreter": "/usr/bin/python3",
            "ansible_ssh_args": "-o ControlMaster=auto -o ControlPersist=60s",
            "ansible_ssh_common_args": f"-F {shlex.quote(str(self._ssh_config))}",
            "ansible_ssh_timeout": 60,
        }
        groups = {
            group: {"hosts": {self.name(n): {"ansible_host": self.address(n)} for n in numbers}}
            for group, numbers in (("managers", managers), ("workers", workers))
        }
        path = self.directory / "inventory" / "hosts.yml"
        path.parent.mkdir(exist_ok=True)
        path.write_text(json.dumps({"swarm": {"children": groups, "vars": variables}}, indent=2) + "\n")
        return path

    @property
    def _netns(self) -> str:
        return f"vm-{int(self.subnet.network_address):08x}"

    @property
    def _ssh_config(self) -> Path:
        return self.directory / "ssh_config"

    def _folder(self, number: int) -> Path:
        return self.directory / self.name(number)

    def _create(self, number: int, kind: str) -> None:
        if (self._folder(number) / "disk").exists():
            return
        files = {
            "etc/hostname": f"{self.name(number)}\n",
            "etc/hosts": f"127.0.0.1 localhost\n{self.address(number)} {self.name(number)}\n",
            "etc/systemd/network/lan.network": "[Match]\nDriver=virtio_net\n[Network]\n"
            f"Address={self.address(number)}/{self.subnet.prefixlen}\nGateway={self.subnet[-2]}\n",
            "root/.ssh/authorized_keys": (self.directory / "key.pub").read_text(),
        }
        self._folder(number).mkdir(exist_ok=True)
        (self._folder(number) / "kind").write_text(kind)
        image.build_disk(KINDS[kind], files, self._folder(number))

    def _create_network(self) -> None:
        """The bridge has its own namespace, out of reach of this machine's firewall and with no way out."""
        name, length = self._netns, self.subnet.prefixlen
        owned = self.directory / name
        if owned.exists() and Path("/run/netns", name).exists():
            return
        for route in json.loads(run(["ip", "-json", "-4", "route"]).stdout):
            if route["dst"] != "default" and ipaddress.ip_network(route["dst"]).overlaps(self.subnet):
                raise Failure(f"{self.subnet} overlaps the route to {route['dst']}: set SWARM_VM_SUBNET")
        owned.touch()
        commands = [
            f"netns add {name}",
            f"-n {name} link add lan up type bridge",
            f"-n {name} address add {self.subnet[-2]}/{length} dev lan",
            f"link add {name} up type veth peer name uplink netns {name}",
            f"-n {name} link set uplink master lan up",
            f"address add {self.subnet[1]}/{length} dev {name}",
            *(f"-n {name} tuntap add tap{number} mode tap" for number in NUMBERS),
            *(f"-n {name} link set tap{number} master lan up" for number in NUMBERS),
        ]
        for command in commands:
            run(["ip", *command.split()])

    def _boot(self, number: int) -> None:
        folder = self._folder(number)
        kind = KINDS[(folder / "kind").read_text()]
        qemu, console = _describe_hardware(kind)
        options = f"{_KERNEL_OPTIONS} console={console}"
        if kind.selinux:
            # The kernel would otherwise log only ten denials in five seconds.
            options += " security=selinux enforcing=1 sysctl.kernel.printk_ratelimit=0"
        command = [
            *("nsenter", f"--net=/run/netns/{self._netns}", *qemu),
            *("-nodefaults", "-m", "2048", "-smp", str(kind.cpus), "-display", "none"),
            *("-serial", f"file:{folder}/console", "-daemonize", "-pidfile", f"{folder}/pid"),
            *("-monitor", f"unix:{folder}/monitor,server,nowait"),
            *("-kernel", f"{folder}/kernel", "-initrd", f"{folder}/initrd", "-append", options),
            *("-drive", f"file={folder}/disk,format=raw,if=virtio,cache=unsafe", "-device", "virtio-rng-pci"),
            *("-netdev", f"tap,id=lan,ifname=tap{number},script=no,downscript=no"),
            *("-device", f"virtio-net-pci,netdev=lan,mac=52:54:00:00:00:1{number},romfile="),
        ]
        run(command)

    def _find_pid(self, number: int) -> int | None:
        path = self._folder(number) / "pid"
        try:
            pid = int(path.read_text())
            return pid if bytes(path) in Path(f"/proc/{pid}/cmdline").read_bytes() else None
        except (OSError, ValueError):
            return None

    def _responds(self, number: int) -> bool:
        if self._find_pid(number) is None:
            raise Failure(f"{self.name(number)} has exited: see {self._folder(number)}/console")
        return bool(self.ssh(number, "echo up", check=False))
