"""Build the disks of virtual machines from cached file trees."""

from __future__ import annotations

import contextlib
import hashlib
import json
import shlex
import shutil
import tempfile
import uuid
from collections.abc import Iterator, Mapping
from pathlib import Path

from devtools.hosts.hosts import ROOT, ZIP_BYTECODE
from devtools.hosts.packages import build_once, download_debian, list_sources, unpack_debian
from devtools.hosts.shell import run
from devtools.vm import additions
from devtools.vm.emulation import emulate
from devtools.vm.kinds import MachineKind

# Slow in emulation, and of no use here. AppArmor stays enabled: the engine loads its own profile.
_MASKED = (
    "apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer fstrim.timer "
    "getty.target apparmor.service e2scrub_reap.service ldconfig.service modprobe@.service "
    "systemd-hwdb-update.service systemd-journal-catalog-update.service systemd-sysusers.service"
)
# The policy of absent programs is disabled, because loading a module compiles all of it.
SELINUX_MODULES = (
    "base apt clock container docker firewalld getty hostname iptables lvm netutils shutdown ssh su sudo "
    "unconfined unprivuser staff xdg xserver"
)
# Debian 13's policy lets neither its systemd-networkd start, nor the engine reach a registry on port 5000.
_SELINUX_RULES = """(typepermissive systemd_networkd_t)
(allow dockerd_t commplex_main_port_t (tcp_socket (name_connect)))
"""


def build_tree(kind: MachineKind) -> Path:
    """Return the cached file tree of a Debian release with its kernel and engine."""
    options = [
        "--mode=root",
        "--variant=minbase",
        f"--include={kind.packages}",
        f"--architectures={kind.architecture}",
        "--skip=check/qemu",
        "--dpkgopt=force-unsafe-io",
        *(f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in ("man", "doc", "locale")),
        # The usual initramfs takes long to build and to unpack.
        '--customize-hook=echo MODULES=list >"$1"/etc/initramfs-tools/conf.d/lab',
        '--customize-hook=printf "%s\\n" virtio_pci virtio_blk ext4 >>"$1"/etc/initramfs-tools/modules',
        '--customize-hook=chroot "$1" update-initramfs -c -k "$(ls "$1"/lib/modules)"',
    ]
    digest = hashlib.sha256("\n".join(options).encode()).hexdigest()[:16]
    command = ["env", "INITRD=No", "mmdebstrap", *options, kind.suite]
    with emulate(kind.architecture):
        return build_once(
            f"vm/{kind.suite}-tree-{digest}",
            lambda root: run([*command, str(root), *list_sources(kind.suite)], timeout=3600),
        )


def build_disk(kind: MachineKind, files: Mapping[str, str], directory: Path) -> None:
    """Write ``disk``, ``kernel``, ``initrd`` and ``host_key`` to ``directory``. ``files``: text by path."""
    directory.mkdir(exist_ok=True)
    with emulate(kind.architecture), _mount_copy(build_tree(kind), directory) as root:
        for name, text in files.items():
            (root / name).parent.mkdir(exist_ok=True)
            (root / name).write_text(text)
        _configure(root)
        if kind.kernel_suite:
            _replace_kernel(root, kind.kernel_suite)
        if kind.engine:
            additions.replace_engine(root, kind.engine)
        if kind.has_volume_tools:
            additions.add_volume_tools(root, kind.suite)
        if kind.runs_demo:
            additions.add_demo(root)
        else:
            _unpack_agent(root)
        if kind.slow_agent:
            _adapt_unit(root)
        if kind.selinux:
            _label(root)
        shutil.copy(next(root.glob("boot/vmlinuz-*")), directory / "kernel")
        shutil.copy(next(root.glob("boot/initrd.img-*")), directory / "initrd")
        shutil.copy(root / "etc/ssh/ssh_host_ed25519_key.pub", directory / "host_key")
        partial = root.with_name("disk")
        run(["mkfs.ext4", "-q", "-d", str(root), str(partial), "8G"], timeout=900)
        partial.rename(directory / "disk")


@contextlib.contextmanager
def _mount_copy(tree: Path, parent: Path) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=parent) as scratch:
        root, upper, work = (Path(scratch, name) for name in ("root", "upper", "work"))
        for path in (root, upper, work):
            path.mkdir()
        options = f"lowerdir={tree},upperdir={upper},workdir={work}"
        run(["mount", "--types=overlay", f"--options={options}", "overlay", str(root)])
        try:
            yield root
        finally:
            run(["umount", str(root)])


def _configure(root: Path) -> None:
    for name in ("etc/resolv.conf", "etc/docker/key.json", "var/lib/dbus/machine-id"):
        (root / name).unlink(missing_ok=True)
    (root / "etc/machine-id").write_text(f"{uuid.uuid4().hex}\n")
    (root / "etc/resolv.conf").symlink_to("../run/systemd/resolve/stub-resolv.conf")
    (root / "etc/fstab").write_text("/dev/vda / ext4 errors=remount-ro 0 1\n")
    run(["chroot", str(root), "systemctl", "enable", "systemd-networkd"])
    run(["chroot", str(root), "systemctl", "mask", *_MASKED.split()])
    for path in ZIP_BYTECODE:
        shutil.copy(path, root / "usr/lib/python3/dist-packages")


def _replace_kernel(root: Path, suite: str) -> None:
    def unpack(directory: Path) -> None:
        download_debian(list_sources(suite)[:1], ["linux-image-amd64"], directory)
        depends = run(["dpkg-deb", "--field", str(next(directory.iterdir())), "Depends"]).stdout
        unpack_debian(suite, depends.split()[:1], directory)

    kernel = build_once(f"vm/{suite}-kernel", unpack)
    for path in root.glob("boot/*-amd64"):
        path.unlink()
    for name in ("boot", "lib/modules"):
        shutil.copytree(kernel / name, root / name, dirs_exist_ok=True)
    release = next(kernel.glob("lib/modules/*")).name
    run(["chroot", str(root), "depmod", release], timeout=300)
    run(["chroot", str(root), "update-initramfs", "-c", "-k", release], timeout=600)


def _adapt_unit(root: Path) -> None:
    """On the emulated processor, the agent needs nearly all of its start timeout, and starves the engine."""
    directory = root / "usr/lib/systemd/system/swarm-agent.service.d"
    directory.mkdir()
    (directory / "emulation.conf").write_text("[Service]\nTimeoutStartSec=600\nCPUWeight=100\n")


def _label(root: Path) -> None:
    """Label the files now: a relabelling boot takes minutes in emulation."""
    installed = {path.name for path in root.glob("var/lib/selinux/default/active/modules/100/*")}
    unused = sorted(installed - set(SELINUX_MODULES.split()))
    (root / "root/lab.cil").write_text(_SELINUX_RULES)
    options = ["--noreload", "--install=/root/lab.cil", *(f"--disable={name}" for name in unused)]
    run(["chroot", str(root), "semodule", *options], timeout=900)
    contexts = "/etc/selinux/default/contexts/files/file_contexts"
    run(["chroot", str(root), "setfiles", "-F", contexts, "/"], timeout=900)


def _unpack_agent(root: Path) -> None:
    """Unpack and byte-compile the agent, which takes minutes in emulation. site.yml activates it."""
    python = root.with_name("python")
    chroot = f"chroot {shlex.quote(str(root))}"
    python.write_text(f'#!/bin/sh\nexec env -i PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 {chroot} python3 "$@"\n')
    python.chmod(0o755)
    # Ansible's temporary files must have the same path inside and outside the chroot.
    alias = root / root.relative_to("/")
    alias.parent.mkdir(parents=True)
    alias.symlink_to("/")
    variables = {"ansible_python_interpreter": str(python), "ansible_remote_tmp": str(root / "tmp")}
    command = [
        *("env", f"ANSIBLE_CONFIG={ROOT}/ansible.cfg", "ansible", "all", "--inventory=image,"),
        *("--connection=local", "--module-name=swarm.cluster.swarm_program"),
        f"--args={json.dumps({'source': str(ROOT), 'activate': False})}",
        f"--extra-vars={json.dumps(variables)}",
    ]
    run(command, timeout=1800)
    alias.unlink()
