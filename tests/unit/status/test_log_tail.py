"""The log lines that explain a failed task."""

import asyncio
from types import SimpleNamespace

import pytest

from swarm_agent.core.manager.log_reading import LogLine
from swarm_agent.core.objects.stored.records import UpdateStatus
from swarm_agent.status import log_tail


@pytest.mark.parametrize(
    ("state", "started_s", "last"),
    [
        ("rollback_started", 30, 29),
        ("rollback_completed", 30, 29),
        ("updating", 30, 59),
        ("rollback_started", 2, 59),
    ],
)
def test_output_of_a_shutdown_by_a_rollback_does_not_hide_earlier_lines(monkeypatch, state, started_s, last):
    task = SimpleNamespace(id="t", slot=1, node_id="n", service_id="s", revision_id="bad", created_at=1)
    status = UpdateStatus(state=state, message="", started_at=started_s * 10**9)
    services = {"s": SimpleNamespace(revision_id="good", update_status=status)}
    lines = [LogLine(task, 1, b"1970-01-01T00:00:%02d.000000001Z" % n, b"", b"%d" % n) for n in range(5, 60)]

    async def read_tail(_backend, _task, count, _timeout_s):
        return log_tail.LogTail(lines[-count:])

    monkeypatch.setattr(log_tail, "read_tail", read_tail)
    backend = SimpleNamespace(store=SimpleNamespace(services=services, nodes={}))
    log = asyncio.run(log_tail.describe_log(backend, task))
    assert log["Lines"] == [str(n) for n in range(last - 9, last + 1)]
