"""The host names in a backup's tags, and in the files of one without them."""

import os

import pytest

from swarm_agent.data.backups.node.host_names import build_tags, read_names

NAMES = {"shop_mq.1": "0123456789ab", "shop.web.2": "ba9876543210"}


def make_node(root, name, modified):
    (root / name).mkdir(parents=True)
    os.utime(root / name, (modified, modified))


def test_tags_come_before_the_files(tmp_path):
    make_node(tmp_path, "mnesia/rabbit@aaaaaaaaaaaa", 1)
    assert read_names({"size": "1", **build_tags(NAMES)}, tmp_path) == NAMES


@pytest.mark.parametrize("folder", ["mnesia", "rabbitmq/mnesia", "."])
def test_newest_folder_of_a_node_has_the_name(tmp_path, folder):
    for host, modified in (("aaaaaaaaaaaa", 2), ("bbbbbbbbbbbb", 3), ("cccccccccccc", 1), ("stated", 4)):
        make_node(tmp_path / folder, f"rabbit@{host}", modified)
    assert read_names({}, tmp_path) == {"": "bbbbbbbbbbbb"}


def test_invalid_tags_and_links_are_ignored(tmp_path):
    make_node(tmp_path / "outside", "rabbit@aaaaaaaaaaaa", 1)
    (tmp_path / "volume").mkdir()
    (tmp_path / "volume/mnesia").symlink_to(tmp_path / "outside")
    assert read_names({"host-name.mq.1": "db", "host-name.mq.x": "0123456789ab"}, tmp_path / "volume") == {}
