"""gRPC's own thread. In a process of its own, because nothing takes it back."""

from __future__ import annotations

import subprocess
import sys

STORY = """
import asyncio, gc, threading
from swarm_agent.rpc.grpc import Grpc
from swarm_agent.rpc.poller import start_poller
from tests.unit.manager.test_who_may_call import identity_of

async def main():
    start_poller()
    client = Grpc().client("127.0.0.1:1", identity_of("w1", "worker"))
    await client.close()
    del client
    gc.collect()
    print(sum("_poll_wrapper" in thread.name for thread in threading.enumerate()))

asyncio.run(main())
"""


def test_it_stays_without_connections() -> None:
    """Stopping it can block forever."""
    done = subprocess.run(
        [sys.executable, "-c", STORY], capture_output=True, text=True, check=True, timeout=60
    )
    assert done.stdout == "1\n", done.stderr


BURST = """
import asyncio, sys, time
import grpc.aio, uvloop
from swarm_agent.rpc.poller import start_poller

async def main():
    start_poller()
    async with grpc.aio.insecure_channel(f"unix:{sys.argv[1]}") as channel:
        calls = [channel.unary_unary("/no/one")(b"") for _ in range(2000)]
        iterations = 0
        while not all(call.done() for call in calls):
            time.sleep(0.01)  # a busy event loop
            await asyncio.sleep(0)
            iterations += 1
    print(iterations)

uvloop.run(main())
"""


def test_busy_loop_completes_many_calls_per_iteration(tmp_path):
    """Unaided, gRPC needs an iteration for each call beyond the first 280."""
    done = subprocess.run(
        [sys.executable, "-c", BURST, tmp_path / "none"], capture_output=True, text=True, check=True
    )
    assert int(done.stdout) < 850
