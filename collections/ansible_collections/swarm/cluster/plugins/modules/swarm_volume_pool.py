#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Create and mount the btrfs file system for replicated volumes."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_pool
short_description: (Internal) Create and mount the btrfs pool for replicated volumes
version_added: 0.3.0
description:
  - Internal to this collection's roles and playbooks.
  - Formats only a blank device, and reuses one that already is a pool.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
  action_group:
    support: none
    membership: []
options:
  path:
    description:
      - The mount point.
    type: path
    default: /var/lib/swarm-volumes
  device:
    description:
      - A block device for the pool.
    type: path
  size:
    description:
      - The size of a loop file next to O(path), such as V(20G). It can grow, but not shrink.
    type: str
  state:
    description:
      - V(absent) unmounts the pool and deletes its loop file, unless it holds data.
    type: str
    choices: [present, absent]
    default: present
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Create a pool in a loop file
  swarm.cluster.swarm_volume_pool:
    size: 20G
"""

RETURN = r"""
actions:
  description: What was done, or would be.
  returned: success
  type: list
  elements: str
  sample: [mount /var/lib/swarm-volumes]
"""

import os
import shutil
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.common.text.formatters import human_to_bytes
from ansible_collections.swarm.cluster.plugins.module_utils import _commands
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

FSTAB = Path("/etc/fstab")
LABEL = "swarm-volumes"
MIB = 1024 * 1024
MIN_SIZE = 256 * MIB
RESERVE = 1024 * MIB  # beside a loop file, for Raft and the engine
TIMEOUT_S = 1800  # mkfs.btrfs discards a whole device, and umount writes the cache
OPTIONS = "noatime,nofail,x-systemd.before=swarm-agent.service"
# Discards would undo the preallocation, and expose the pool to a full root disk.
LOOP_OPTIONS = f"{OPTIONS},loop,nodiscard,X-fstrim.notrim"


class PoolError(Exception):
    pass


class Pool:
    def __init__(self, module: AnsibleModule) -> None:
        self.module = module
        self.path = Path(module.params["path"])
        self.image = Path(f"{self.path}.img")
        self.actions: list[str] = []

    def run(self, *argv: object, accept: tuple[int, ...] = (0,)) -> str:
        done = _commands.run(argv, TIMEOUT_S)
        if done.returncode not in accept:
            raise PoolError(f"{argv[0]} failed: {done.stderr.strip()}")
        return done.stdout.strip()

    def plan(self, action: str) -> bool:
        """Record a change, and return whether to make it."""
        self.actions.append(action)
        return not self.module.check_mode

    def probe(self, device: Path) -> dict[str, str]:
        lines = self.run("blkid", "--probe", "--output", "export", device, accept=(0, 2)).splitlines()
        return dict(line.split("=", 1) for line in lines)

    def read_fstab(self) -> tuple[list[str], str]:
        """Return the other lines, and the source of the pool's line."""
        lines = FSTAB.read_text().splitlines() if FSTAB.exists() else []
        own = [x for x in lines if x.split()[1:2] == [str(self.path)] and not x.lstrip().startswith("#")]
        return [line for line in lines if line not in own], own[0].split()[0] if own else ""

    def write_fstab(self, lines: list[str]) -> None:
        temporary = FSTAB.with_suffix(".swarm-agent")
        temporary.write_text("".join(f"{line}\n" for line in lines))
        self.run("sync", temporary)
        self.module.atomic_move(str(temporary), str(FSTAB))

    def check_mount_point(self, source: str) -> None:
        current = self.read_fstab()[1]
        if current and current != source:
            raise PoolError(
                f"{self.path} already has a pool on {current}. To replace it, move its volumes to other "
                f"nodes, unmount it and remove it from {FSTAB}"
            )
        if not current and self.path.exists() and (self.path.is_mount() or any(self.path.iterdir())):
            raise PoolError(f"{self.path} is in use: the pool needs an empty directory")

    def use_device(self, device: Path) -> None:
        if not device.is_block_device():
            raise PoolError(f"{device} is not a block device")
        found = self.probe(device)
        self.check_mount_point(f"UUID={found.get('UUID')}")
        if (found.get("TYPE"), found.get("LABEL")) != ("btrfs", LABEL):
            content = found.get("TYPE") or (found.get("PTTYPE") and "a partition table")
            if content or not is_blank(device):
                raise PoolError(
                    f"{device} holds data ({content or 'of an unknown kind'}) and was not formatted. "
                    "Choose another device, or erase this one with blkdiscard --zeroout --force"
                )
            if self.plan(f"format {device}"):
                self.run("mkfs.btrfs", "--label", LABEL, device)
                found = self.probe(device)
        self.mount(f"UUID={found.get('UUID')}", device, OPTIONS)

    def use_file(self, size: int) -> None:
        self.check_mount_point(str(self.image))
        before = self.image.stat().st_size if self.image.exists() else 0
        if not before and self.read_fstab()[1]:
            raise PoolError(f"{self.image} is missing. For a new, empty pool, remove its line from {FSTAB}")
        if not before and not any(Path("/dev").glob("loop*")):
            raise PoolError(
                "a pool in a file needs a loop device, and this host has none. Run modprobe loop, or, "
                "if the host is a container, set swarm_agent_volume_pool_device instead of the size"
            )
        if size < before:
            raise PoolError(f"the pool has {before // MIB} MiB and cannot shrink to {size // MIB} MiB")
        temporary = self.image.with_suffix(".new")
        if not self.module.check_mode:
            temporary.unlink(missing_ok=True)
        free = shutil.disk_usage(self.path.parent).free
        if size > before and size - before + RESERVE > free:
            raise PoolError(
                f"{self.path.parent} has {free // MIB} MiB free: the pool needs {(size - before) // MIB} "
                f"MiB, and {RESERVE // MIB} MiB must stay free"
            )
        if not before and self.plan(f"create {self.image}"):
            temporary.touch(0o600)
            self.run("fallocate", "--length", size, temporary)
            self.run("mkfs.btrfs", "--nodiscard", "--label", LABEL, temporary)
            temporary.rename(self.image)
        self.mount(str(self.image), self.image, LOOP_OPTIONS)
        current = shutil.disk_usage(self.path).total if self.path.is_mount() else before
        if 0 < current < size and self.plan(f"grow {self.image} to {size // MIB} MiB"):
            self.run("fallocate", "--length", size, self.image)
            self.run("losetup", "--set-capacity", self.run("findmnt", "-no", "SOURCE", self.path))
            self.run("btrfs", "filesystem", "resize", "max", self.path)

    def mount(self, source: str, device: Path, options: str) -> None:
        others, current = self.read_fstab()
        if not current and self.plan(f"add {self.path} to {FSTAB}"):
            self.write_fstab([*others, f"{source} {self.path} btrfs {options} 0 0"])
        if not self.path.is_mount() and self.plan(f"mount {self.path}"):
            self.path.mkdir(mode=0o700, exist_ok=True)
            self.run("mount", "-t", "btrfs", "-o", options, device, self.path)

    def remove(self) -> None:
        others, current = self.read_fstab()
        if not current:
            return
        if not self.path.is_mount() or holds_data(self.path):
            self.module.warn(f"the pool {self.path} may hold volumes: it was kept, with its line in {FSTAB}")
        elif self.plan(f"remove {self.path}"):
            self.run("umount", self.path)
            self.write_fstab(others)
            self.path.rmdir()
            if current == str(self.image):
                self.image.unlink()


def holds_data(pool: Path) -> bool:
    skeleton = {pool / "volumes", *pool.glob("volumes/*"), *pool.glob("volumes/*/snapshots")}
    return any(path not in skeleton or not path.is_dir() for path in pool.rglob("*"))


def is_blank(device: Path) -> bool:
    """Whether samples from start to end are zero: plain dm-crypt and raw databases have no signature."""
    with device.open("rb") as file:
        last = max(0, file.seek(0, os.SEEK_END) - MIB)
        return not any(os.pread(file.fileno(), MIB, last * n // 64).strip(b"\0") for n in range(65))


def parse_size(text: str) -> int:
    try:
        size = int(human_to_bytes(text))
    except ValueError:
        size = 0
    if size < MIN_SIZE:
        raise PoolError(f"{text!r} is not a size of at least {MIN_SIZE // MIB}M, such as 20G")
    return size // MIB * MIB


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            "path": {"type": "path", "default": "/var/lib/swarm-volumes"},
            "device": {"type": "path"},
            "size": {"type": "str"},
            "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
        },
        mutually_exclusive=[("device", "size")],
        required_if=[("state", "present", ("device", "size"), True)],
        supports_check_mode=True,
    )
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    pool = Pool(module)
    try:
        if module.params["state"] == "absent":
            pool.remove()
        elif module.params["device"]:
            pool.use_device(Path(module.params["device"]))
        else:
            pool.use_file(parse_size(module.params["size"]))
    except (PoolError, OSError) as error:
        module.fail_json(msg=f"swarm_volume_pool: {error}")
    diff = {"before": "", "after": "".join(f"{action}\n" for action in pool.actions)}
    module.exit_json(changed=bool(pool.actions), actions=pool.actions, diff=diff)


if __name__ == "__main__":
    main()
