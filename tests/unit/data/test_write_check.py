"""The work of the write check does not grow faster than a node's tasks."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from swarm_agent.core.objects import volumes
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import NodeDescription
from swarm_agent.data.node import write_check

TASK = SimpleNamespace(id="task", preset=None)


def bind(*sources):
    return {"Mounts": [{"Type": "bind", "Source": source, "RW": True} for source in sources]}


def make_check(read_mounted=dict, runners=None):
    member = Mock()
    member.node_files.state_dir = Path("/srv/agent")
    member.workload.worker.runners = runners or {}
    folders = Mock(digest=AsyncMock(return_value=volumes.EMPTY_DIGEST))
    return write_check.NodeWriteCheck(member, folders, read_mounted), member


def test_the_agents_own_files_are_no_data():
    check, _ = make_check()
    inspection = bind("/srv/agent/net/hosts/1", "/srv/agent-data", "/srv/app")
    assert [*asyncio.run(check.digest_stopped(TASK, inspection))] == ["/srv/agent-data", "/srv/app"]


def test_one_round_reads_the_mount_table_once(monkeypatch):
    monkeypatch.setattr(write_check, "INTERVAL_S", 0.001)
    status = SimpleNamespace(state=TaskState.RUNNING, digests_before={})
    runners = {
        path: SimpleNamespace(task=TASK, status=status, controller=SimpleNamespace(inspection=bind(path)))
        for path in ("/srv/a", "/srv/b", "/mnt/nfs/c")
    }
    read_mounted = Mock(return_value={"/": "ext4", "/mnt/nfs": "nfs4"})
    check, member = make_check(read_mounted, runners)

    async def watch_until_first_report():
        watching = asyncio.create_task(check.list_loops()["unwritten data"]())
        member.describer.report_change.side_effect = watching.cancel
        await asyncio.wait([watching], timeout=30)

    asyncio.run(watch_until_first_report())
    assert check.add_status(NodeDescription()).unwritten_data.keys() == {"/srv/a", "/srv/b"}
    assert read_mounted.call_count == 1
