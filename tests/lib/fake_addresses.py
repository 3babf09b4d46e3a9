"""The addresses of a simulated host."""

import asyncio


class FakeAddresses:
    """Implements ``AddressSource``."""

    def __init__(self, devices):
        self._devices = devices
        self._changed = asyncio.Event()

    def set(self, devices):
        self._devices = devices
        self._changed.set()

    def read(self):
        self._changed.clear()
        return dict(self._devices)

    async def wait(self):
        await self._changed.wait()

    def close(self):
        pass
