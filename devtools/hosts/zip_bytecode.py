"""Installed on test hosts and virtual machines: caches the bytecode of modules in zip files.

Ansible sends each task as a zip file of sources. Compiling them is a quarter of a task's cost, and takes
seconds in emulation.
"""

import marshal
import os
import sys
import zipimport
import zlib

_CACHE = f"/var/cache/zip-bytecode/{sys.implementation.cache_tag}"


def _compile_cached(name: str, source: bytes) -> object:
    path = f"{_CACHE}/{name.rpartition('/')[2]}-{len(source)}-{zlib.crc32(source)}"
    try:
        with open(path, "rb") as cached:
            return marshal.loads(cached.read())
    except (OSError, EOFError, ValueError):  # missing, or truncated by a power cut
        code = compile(source, name, "exec", dont_inherit=True)
    os.makedirs(_CACHE, exist_ok=True)  # noqa: PTH103 - pathlib would slow every start of Python
    with open(f"{path}.{os.getpid()}", "wb") as out:
        marshal.dump(code, out)
    os.replace(out.name, path)  # noqa: PTH105 - delegated tasks run on one host at the same time
    return code


def install() -> None:
    if os.geteuid() == 0:
        vars(zipimport)["_compile_source"] = _compile_cached
