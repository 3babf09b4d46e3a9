"""An ext4 file system that has become read-only after an error counts as read-only."""

import os

import pytest

from swarm_agent.agent.engine_disks import read_statistics


@pytest.mark.parametrize(
    ("options", "read_only"),
    [("rw\nerrors=remount-ro\n", False), ("rw\nerrors=remount-ro\nemergency_ro\n", True), (None, False)],
    ids=["healthy", "aborted", "not-ext4"],
)
def test_aborted_ext4_is_read_only(tmp_path, options, read_only):
    device = tmp_path.stat().st_dev
    link = tmp_path / f"sys/dev/block/{os.major(device)}:{os.minor(device)}"
    link.parent.mkdir(parents=True)
    link.symlink_to("../../devices/virtual/block/loop6")
    if options:
        (tmp_path / "proc/fs/ext4/loop6").mkdir(parents=True)
        (tmp_path / "proc/fs/ext4/loop6/options").write_text(options)
    status = read_statistics([tmp_path], tmp_path)[tmp_path]
    assert bool(status.f_flag & os.ST_RDONLY) == read_only
    assert status.f_blocks == os.statvfs(tmp_path).f_blocks
