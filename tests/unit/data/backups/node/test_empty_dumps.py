"""A dump command that fails with exit code 0. A script in place of ``docker exec`` runs it on this host."""

import os
from unittest import mock

import pytest
from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.objects.backup_choice import AmbiguousBackup, BackupOwner
from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.data.backups.node import backup_steps
from swarm_agent.data.node.processes import VolumeError
from tests.lib import local_backups

pytestmark = pytest.mark.part("restic")
release = local_backups.release
FAILING = "(echo Access denied with hunter22 >&2; exit 2) | gzip"


@pytest.fixture
def node(tmp_path, release, monkeypatch):
    (tmp_path / "docker").write_text('#!/bin/sh\nshift 3\nexec "$@"\n')
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    node = local_backups.LocalNode(tmp_path)
    node.step = replace(node.step, container="db", owner=BackupOwner(swarm="this", history="h"))
    node.engine = mock.Mock(EngineClient, socket_path="")
    node.engine.call = mock.AsyncMock(return_value={"Config": {"Env": ["DB_PASSWORD=hunter22"]}})
    return node


def dump(node, script, **fields):
    node.policy = replace(node.policy, consistency="dump", command=("sh", "-c", script))
    return node.back_up(**fields)


def test_first_empty_dump_fails_with_the_error_output(node):
    for script, cause in (
        (FAILING, "only 20 bytes.*volume backup db --accept-size"),
        (f"{FAILING} >/dev/null", "wrote nothing"),
        (f"{FAILING}; exit 3", "exit code 3"),
    ):
        with pytest.raises(VolumeError, match=rf"{cause}.*: Access denied with \*\*\*$") as raised:
            dump(node, script)
        assert "Access denied" not in redact(str(raised.value))
    assert node.list_ids() == []


def test_tiny_dumps_are_accepted_until_one_has_grown(node):
    dump(node, "echo 1", accepts_size=True)
    dump(node, "echo 2")
    assert [one.is_empty for one in node.run("list-backups").backups] == [False, False]
    good = dump(node, "seq 1000")
    with pytest.raises(VolumeError, match="only 20 bytes"):
        dump(node, FAILING)
    assert node.find_latest() == good


def test_stored_empty_dump_is_restored_only_by_id(node):
    with mock.patch.object(backup_steps._Runner, "_accepts_tiny_dump", return_value=True):
        empty = dump(node, FAILING, owner=None)  # as earlier releases stored it
    with pytest.raises(AmbiguousBackup, match=f"{empty}, is a dump of only 20 bytes"):
        node.run("fetch", backup_id="latest")
    with pytest.raises(VolumeError, match="restore-command"):  # the next check
        node.run("fetch", backup_id=empty)
