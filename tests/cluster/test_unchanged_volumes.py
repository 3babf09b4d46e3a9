"""The comparison of a subvolume with its snapshot, on real btrfs."""

import asyncio
import os
import subprocess

import pytest

from swarm_agent.data.node import files
from swarm_agent.data.node.btrfs import PoolVolume, create, set_read_only

pytestmark = [pytest.mark.host, pytest.mark.part("cluster-volumes")]


def overwrite(live):
    """The size and the time of modification stay the same."""
    before = (live / "base/table").stat()
    with (live / "base/table").open("r+") as file:
        file.write("R")
    os.utime(live / "base/table", ns=(before.st_atime_ns, before.st_mtime_ns))


CHANGES = {
    "overwrite": overwrite,
    "create": lambda live: (live / "base/new").touch(),
    "delete": lambda live: (live / "base/table").unlink(),
    "rename": lambda live: (live / "base").rename(live / "other"),
    "folder": lambda live: (live / "empty").mkdir(),
    "mode": lambda live: live.chmod(0o700),
}


@pytest.fixture(scope="module")
def pool(tmp_path_factory):
    folder = tmp_path_factory.mktemp("pool")
    script = "truncate -s 300M disk; mkfs.btrfs -q disk; mkdir pool; mount -o loop,noatime disk pool"
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)
    yield folder / "pool"
    subprocess.run(["umount", folder / "pool"], check=True)


async def fail_over(folder):
    """Return an owner's volume, and that of a standby which has installed its snapshot 1."""
    owner, standby = (PoolVolume(folder / name).prepare() for name in ("owner", "standby"))
    await create(owner.live)
    (owner.live / "base").mkdir()
    (owner.live / "base/table").write_text("rows")
    (owner.live / "link").symlink_to("/nowhere")
    await owner.take_snapshot(1)
    script = f"btrfs -q send {owner.snapshots}/1 | btrfs -q receive {standby.snapshots}"
    await asyncio.to_thread(subprocess.run, ["sh", "-ec", script], check=True)
    await standby.stage_snapshot(1)
    await files.rename(standby.staging, standby.live)
    return owner, standby


@pytest.mark.parametrize("change", CHANGES)
def test_only_writes_count_as_a_change(pool, change):
    async def main():
        for volume in await fail_over(pool / change):
            await volume.take_snapshot(2)
            await set_read_only(volume.live, True)
            assert (volume.live / "base/table").read_text() == "rows"
            assert await files.is_unchanged(volume.live, volume.snapshots / "1")
            await set_read_only(volume.live, False)
            CHANGES[change](volume.live)
            assert not await files.is_unchanged(volume.live, volume.snapshots / "1")

    asyncio.run(main())
