"""Creates the daemon's event loops."""

import asyncio

import uvloop


def create_event_loop() -> asyncio.AbstractEventLoop:
    """Return a new uvloop whose debug mode is off, even with ``-X dev`` or ``PYTHONASYNCIODEBUG``.

    That mode can crash the process when an unfinished asynchronous generator is dropped, as at the end of a
    stream of requests (https://github.com/MagicStack/uvloop/issues/715).
    """
    loop = uvloop.new_event_loop()
    loop.set_debug(False)
    return loop
