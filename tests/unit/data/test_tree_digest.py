"""A folder's digest changes with every write, and a node knows which of its paths are on the network."""

import os

import pytest

from swarm_agent.core.objects.volumes import EMPTY_DIGEST, is_network_path, select_network_mounts
from swarm_agent.data.node.tree_digest import digest_tree


@pytest.fixture
def file(tmp_path):
    (tmp_path / "sub").mkdir()
    (file := tmp_path / "sub/rows").write_text("old")
    os.utime(file, ns=(0, 0))
    return file


@pytest.mark.parametrize(
    "write",
    [
        lambda file: file.write_text("new"),
        lambda file: file.unlink(),
        lambda file: file.rename(file.with_name("other")),
        lambda file: file.with_name("more").touch(),
    ],
    ids=["same-size", "delete", "rename", "create"],
)
def test_a_write_changes_the_digest(tmp_path, file, write):
    before = digest_tree(tmp_path)
    write(file)
    assert digest_tree(tmp_path) != before


def test_reading_and_the_mode_of_the_folder_change_nothing(tmp_path, file):
    before = digest_tree(tmp_path)
    file.read_text()
    tmp_path.chmod(0o777)
    assert digest_tree(tmp_path) == before != EMPTY_DIGEST


def test_a_single_file_has_a_digest(file):
    before = digest_tree(file)
    file.write_text("new")
    assert digest_tree(file) != before


def test_a_large_folder_has_no_digest(tmp_path, file):
    assert digest_tree(tmp_path, 1) == ""
    file.unlink()
    assert digest_tree(file.parent) == EMPTY_DIGEST


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/mnt/nfs/app", True),
        ("/gluster", True),
        ("/mnt/nfs2", False),
        ("/mnt", False),
        ("/mnt/nfs", False),
        ("/mnt/nfs/disk/db", False),
        ("/scratch", False),
    ],
)
def test_a_path_is_on_the_network_only_as_a_whole(path, expected):
    mounted = {"/": "ext4", "/mnt/nfs": "nfs4", "/mnt/nfs/disk": "xfs", "/gluster": "fuse.glusterfs"}
    assert is_network_path(select_network_mounts(mounted | {"/scratch": "tmpfs"}), path) is expected
