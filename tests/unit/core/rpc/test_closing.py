"""A closed client leaves no connection, although an error keeps the frames of its call alive."""

import asyncio

import pytest

from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.rpc.grpc import Grpc, Method
from swarm_agent.core.rpc.messages import BlobRange, ImageQuery
from tests.unit.core.manager.test_who_may_call import identity_of


async def find(client):
    await client.unary("FindImage", ImageQuery("web"))


async def read(client):
    await client.download("ReadBlob", BlobRange("sha256:0", 1)).read()


async def read_again(client):
    call = client.download("ReadBlob", BlobRange("sha256:0", 1))
    with pytest.raises(PermissionDenied):
        await call.read()
    await call.ended()
    await call.read()


async def iterate(client):
    async for _ in client.download("ReadBlob", BlobRange("sha256:0", 1)):
        pass


def refuse(_caller, _method):
    raise PermissionDenied("refused")


@pytest.mark.parametrize("call", [find, read, read_again, iterate])
def test_kept_error_keeps_no_connection(call):
    async def main():
        own = identity_of("m1", "manager")
        methods = [Method("FindImage", False, False, True, None), Method("ReadBlob", False, True, True, None)]
        server = Grpc().server(lambda: own, refuse, methods)
        port = await server.start("127.0.0.1:0")
        client = Grpc().client(f"127.0.0.1:{port}", identity_of("w1", "worker"))
        try:
            with pytest.raises(PermissionDenied) as kept:
                await call(client)
            assert server._front._peers
            await client.close()
            async with asyncio.timeout(5):
                while server._front._peers:
                    await asyncio.sleep(0.01)
            assert str(kept.value) == "refused"
        finally:
            await server.stop()

    asyncio.run(main())
