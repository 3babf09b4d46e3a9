"""A project's files in a volume that the service changes too."""

import os

import pytest

from swarm_agent.agent.tasks.seeded_folders import RECORD, REPLACED, seed_folder
from swarm_agent.objects.spec.project_files import ArchiveEntry

OWNER = {"uid": os.geteuid(), "gid": os.getegid()}


@pytest.fixture
def volume(tmp_path):
    (tmp_path / "volume").mkdir()
    return tmp_path / "volume"


def seed(volume, files, points=(), mode=0o640):
    """``files``: the text of each file, or None for a folder."""
    entries = [
        ArchiveEntry(path, "folder", 0o750, **OWNER)
        if text is None
        else ArchiveEntry(path, "file", mode, text.encode(), **OWNER)
        for path, text in {"": None, **files}.items()
    ]
    seed_folder(volume, entries, [ArchiveEntry(path, "folder", 0o755, **OWNER) for path in points])


def read(volume):
    files = {str(path.relative_to(volume)): path for path in volume.rglob("*") if path.is_file()}
    return {name: path.read_text() for name, path in files.items() if not name.startswith(".swarm-agent")}


def list_replaced(volume):
    return sorted(path.read_text() for path in (volume / REPLACED).rglob("*") if path.is_file())


def test_changes_of_the_service_stay_until_the_project_changes_that_file(volume):
    seed(volume, {"a": "1", "b": "1", "c": "1", "sub": None, "sub/d": "1"}, ["modules"])
    assert [(volume / name).stat().st_mode & 0o777 for name in ("", "a", "modules")] == [0o750, 0o640, 0o755]
    (volume / "a").write_text("mine")
    (volume / "c").unlink()
    (volume / "upload").write_text("data")
    seed(volume, {"a": "1", "b": "2", "c": "1", "sub": None, "sub/d": "1"})
    assert read(volume) == {"a": "mine", "b": "2", "sub/d": "1", "upload": "data"}
    assert not (volume / REPLACED).exists()
    seed(volume, {"a": "2", "upload": "new"})
    assert read(volume) == {"a": "2", "upload": "new"}
    assert list_replaced(volume) == ["data", "mine"]
    assert ((volume / "sub").exists(), (volume / "modules").exists()) == (False, True)


def test_changed_files_are_never_deleted(volume):
    seed(volume, {"a": "1", "sub": None, "turns": None, "back": "1"})
    for name in ("a", "sub/own", "turns/own"):
        (volume / name).write_text(name)
    seed(volume, {"turns": "file", "back": None, "back/x": "1"})
    assert read(volume) == {"a": "a", "sub/own": "sub/own", "turns": "file", "back/x": "1"}
    assert list_replaced(volume) == ["turns/own"]


def test_links_and_pipes_in_the_volume_are_not_followed(volume):
    outside = volume.with_name("outside")
    outside.mkdir()
    (outside / "old").write_text("1")
    seed(volume, {"sub": None, "sub/old": "1"})
    (volume / "sub/old").unlink()
    (volume / "sub").rmdir()
    (volume / "sub").symlink_to(outside)
    (volume / "a").symlink_to(outside / "old")
    os.mkfifo(volume / "pipe")
    seed(volume, {"sub": None, "sub/new": "2", "a": "2", "pipe": "2"})
    assert read(volume) == {"sub/new": "2", "a": "2", "pipe": "2"}
    assert read(outside) == {"old": "1"}


@pytest.mark.parametrize("damage", ["invalid", "outside"])
def test_damaged_record_is_ignored(volume, damage):
    seed(volume, {"a": "1"})
    volume.with_name("a").write_text("1")
    record = (volume / RECORD).read_text()
    (volume / RECORD).write_text("{" if damage == "invalid" else record.replace('"a"', '"../a"'))
    seed(volume, {"b": "2"})
    assert read(volume) == {"a": "1", "b": "2"}
    assert volume.with_name("a").exists()


def test_checkout_with_another_umask_keeps_the_changes_of_the_service(volume):
    seed(volume, {"changed": "1", "deleted": "1", "same": "1"})
    (volume / "changed").write_text("mine")
    (volume / "deleted").unlink()
    seed(volume, {"changed": "1", "deleted": "1", "same": "1"}, mode=0o660)
    assert read(volume) == {"changed": "mine", "same": "1"}
    assert (volume / "same").stat().st_mode & 0o777 == 0o660
