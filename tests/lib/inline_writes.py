"""Replaces ``StateWriter`` in virtual time, which has no threads."""


async def write_inline(write, *args, **kwargs):
    return write(*args, **kwargs)
