"""The module swarm_volume_pool on real loop devices, in a mount namespace with its own fstab."""

import json
import sys

import pytest

from tests.cluster.network.lab import Space, run
from tests.lib.ansible_modules import COLLECTIONS

pytestmark = [pytest.mark.host, pytest.mark.part("programs")]
MIB = 1024 * 1024
FSTAB = "# comment\ntmpfs /scratch tmpfs defaults 0 0\n"


class PoolHost(Space):
    def __init__(self, folder):
        super().__init__("pool", mounts=True)
        self.path, self.image, self.fstab = str(folder / "pool"), folder / "pool.img", folder / "fstab"
        self.fstab.write_text(FSTAB)

    def apply(self, **options):
        program = (
            "from ansible_collections.swarm.cluster.plugins.modules import swarm_volume_pool as m; "
            f"m.FSTAB = m.Path('{self.fstab}'); m.main()"
        )
        arguments = json.dumps({"ANSIBLE_MODULE_ARGS": {"path": self.path, **options}})
        command = ("env", f"PYTHONPATH={COLLECTIONS}", sys.executable, "-c", program)
        return json.loads(self.run(*command, input=arguments, check=False))


@pytest.fixture
def host(tmp_path):
    host = PoolHost(tmp_path)
    yield host
    host.close()


@pytest.fixture
def device(tmp_path):
    run("truncate", "--size=300M", str(tmp_path / "disk"))
    device = run("losetup", "--find", "--show", str(tmp_path / "disk")).strip()
    yield device
    run("losetup", "--detach", device)


def test_loop_file_grows_and_is_removed_only_when_empty(host):
    assert host.apply(size="300M", _ansible_check_mode=True)["changed"]
    assert not host.image.exists()
    assert host.apply(size="300M")["changed"]
    assert not host.apply(size="300M")["changed"]
    assert host.apply(size="400M")["changed"]
    host.run("umount", host.path)
    host.run("mount", "--fstab", str(host.fstab), host.path)
    assert not host.apply(size="400M")["changed"]
    assert host.path not in host.run("fstrim", "--dry-run", "--verbose", "--listed-in", str(host.fstab))
    assert host.image.stat().st_blocks * 512 >= 400 * MIB
    assert "cannot shrink" in host.apply(size="300M")["msg"]
    assert "must stay free" in host.apply(size="900T")["msg"]
    assert "not a size" in host.apply(size="large")["msg"]

    host.run("mkdir", "-p", f"{host.path}/volumes/data/live")
    assert not host.apply(state="absent")["changed"]
    host.run("rmdir", f"{host.path}/volumes/data/live")
    assert host.apply(state="absent")["changed"]
    assert not host.image.exists()
    assert host.fstab.read_text() == FSTAB


def test_host_without_loop_devices_is_left_unchanged(host):
    host.run("sh", "-ec", "mount -t tmpfs tmpfs /dev; mknod /dev/null c 1 3")
    assert "needs a loop device" in host.apply(size="300M")["msg"]
    assert not host.image.exists()
    assert host.fstab.read_text() == FSTAB


def test_device_is_reused_after_a_reinstallation(host, device):
    assert f"format {device}" in host.apply(device=device)["actions"]
    assert not host.apply(device=device)["changed"]
    assert "already has a pool" in host.apply(size="300M")["msg"]
    host.run("touch", f"{host.path}/data")
    host.run("umount", host.path)
    host.fstab.write_text(FSTAB)
    assert host.apply(device=device)["changed"]
    assert host.run("ls", host.path) == "data\n"


@pytest.mark.parametrize("command", ["mkswap", "mkfs.btrfs", "echo raw data >"])
def test_device_with_data_is_not_formatted(host, device, command):
    run("sh", "-c", f"{command} {device}")
    before = run("cksum", device)
    assert "holds data" in host.apply(device=device)["msg"]
    assert run("cksum", device) == before
    assert host.fstab.read_text() == FSTAB
