"""A folder's content changes with every write, and with nothing else."""

import os
import socket

import pytest

from swarm_agent.data.node import folder_content
from swarm_agent.data.node.folder_content import list_lacking, read_tree, summarize


@pytest.fixture
def page(tmp_path):
    (tmp_path / "sub").mkdir()
    (tmp_path / "link").symlink_to("sub")
    (page := tmp_path / "sub/page").write_text("old")
    return page


def read(root, *mount_points):
    return summarize(read_tree(root, mount_points, None))


def retarget(page):
    (link := page.parent.with_name("link")).unlink()
    link.symlink_to("/")


@pytest.mark.parametrize(
    "write",
    [
        lambda page: page.write_text("new"),
        lambda page: page.unlink(),
        lambda page: page.rename(page.with_name("other")),
        lambda page: page.with_name("empty").touch(),
        lambda page: page.with_name(os.fsdecode(b"\xff\n")).mkdir(),
        retarget,
    ],
    ids=["same-size", "delete", "rename", "file", "folder", "link"],
)
def test_write_changes_the_content(tmp_path, page, write):
    before = read(tmp_path)
    write(page)
    assert read(tmp_path) != before


def test_metadata_and_special_files_change_nothing(tmp_path, page, monkeypatch):
    before = read(tmp_path)
    page.unlink()
    page.write_text("old")
    page.chmod(0o600)
    os.utime(page, ns=(0, 0))
    os.mkfifo(tmp_path / "pipe")
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
    assert read(tmp_path) == before
    assert (before.entries, before.size) == (3, 3)


def test_mount_points_count_only_if_they_store_something(tmp_path, page):
    points = ("sub/app.conf", "media/uploads")
    before = read(tmp_path, *points)
    page.with_name("app.conf").touch()
    (tmp_path / "media/uploads").mkdir(parents=True)
    assert read(tmp_path, *points) == before
    (tmp_path / "media/uploads/photo").touch()
    assert read(tmp_path, *points) != before


@pytest.mark.parametrize("growth", ["bytes", "entries"])
def test_larger_folder_is_not_read_to_its_end(tmp_path, page, growth):
    limit = read(tmp_path)
    assert summarize(read_tree(tmp_path, (), limit)) == limit
    if growth == "bytes":
        os.truncate(page, 1 << 40)
    else:
        page.with_name("more").touch()
    assert read_tree(tmp_path, (), limit) is None


def test_only_files_of_the_tree_are_compared(tmp_path, page, monkeypatch):
    page.with_name("gone").write_text("x")
    page.with_name("same").write_text("x")
    tree = read_tree(tmp_path, (), None)
    page.write_text("new")
    page.with_name("gone").unlink()
    page.with_name("rows").write_text("x")
    paths, original = [], folder_content._read
    monkeypatch.setattr(folder_content, "_read", lambda found: paths.append(found.path) or original(found))
    assert list_lacking(tmp_path, tree) == ["sub/gone", "sub/page"]
    assert sorted(paths) == ["link", "sub/page", "sub/same"]


def test_missing_folder_is_not_an_empty_one(tmp_path):
    with pytest.raises(FileNotFoundError):
        read_tree(tmp_path / "missing", (), None)
