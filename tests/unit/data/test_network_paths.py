"""A node knows which of its paths are on the network."""

import pytest

from swarm_agent.core.objects.volumes import is_network_path, select_network_mounts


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
