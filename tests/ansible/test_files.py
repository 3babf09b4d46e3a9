import errno
import os

from tests.lib.ansible_modules import run_module


def test_absent_mount_point_is_emptied(capsys, monkeypatch, tmp_path):
    disk, later, rmdir = tmp_path / "disk", tmp_path / "later", os.rmdir
    (disk / "raft").mkdir(parents=True)
    (disk / "keys.json").touch()
    later.touch()

    def refuse_mount_point(path, **options):
        if str(path) == str(disk):
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY), path)
        rmdir(path, **options)

    monkeypatch.setattr(os, "rmdir", refuse_mount_point)
    monkeypatch.setattr(os.path, "ismount", lambda path: str(path) == str(disk))
    files = [{"path": str(path), "state": "absent"} for path in (disk, later)]
    first, second = (run_module(capsys, None, "swarm_files", files=files) for _ in range(2))
    assert (first.get("msg"), first["changed"], second["changed"]) == (None, True, False)
    assert list(tmp_path.rglob("*")) == [disk]
