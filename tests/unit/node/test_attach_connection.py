import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from swarm_agent.agent.manager_clients import ManagerClients
from swarm_agent.node.member import LocalMember


def test_attachment_calls_share_one_connection():
    connect, tasks = Mock(return_value=AsyncMock()), []
    member = SimpleNamespace(
        _attach_clients=ManagerClients(connect),
        _spawn=lambda work, _name: tasks.append(asyncio.create_task(work)),
    )

    async def call_in_bursts():
        for size in (1, 20, 1):
            calls = [LocalMember._call_manager(member, "leader", "Attach", None, 1) for _ in range(size)]
            await asyncio.gather(*calls)

    asyncio.run(call_in_bursts())
    connect.assert_called_once()
    assert connect.return_value.unary.await_count == 22
    connect.return_value.close.assert_awaited_once()
