# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: run a command with a timeout, which ``AnsibleModule.run_command`` lacks."""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
from collections.abc import Mapping, Sequence

TIMEOUT_S = 60


class CommandTimeout(TimeoutError):
    """A command did not end in time, and was killed."""


def run(
    words: Sequence[object],
    timeout_s: float | None = None,
    *,
    data: str = "",
    env: Mapping[str, str] | None = None,
    name: str = "",
    grace_s: float = 0,
) -> subprocess.CompletedProcess[str]:
    """Run a command in the C locale, or with ``env``. Raises OSError, such as CommandTimeout.

    A command that hangs is killed with its children. ``name`` replaces a command line with secrets in errors.
    With ``grace_s``, it first gets SIGTERM and that long to clean up.
    """
    argv, timeout_s = [str(word) for word in words], timeout_s or TIMEOUT_S
    process = subprocess.Popen(  # pylint: disable=ansible-bad-function
        argv,
        stdin=subprocess.PIPE if data else subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={**os.environ, "LC_ALL": "C"} if env is None else env,
        start_new_session=True,
    )
    try:
        streams = process.communicate(data.encode(errors="surrogateescape") or None, timeout_s)
    except subprocess.TimeoutExpired:
        if grace_s:
            process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.communicate(timeout=grace_s)
        _kill(process)
        raise CommandTimeout(f"`{name or shlex.join(argv)}` did not end within {timeout_s:g} s") from None
    except KeyboardInterrupt:
        _kill(process)
        raise
    output, errors = (stream.decode(errors="replace") for stream in streams)
    return subprocess.CompletedProcess(argv, process.returncode, output, errors)


def _kill(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    # A process that waits for a dead disk does not even end now.
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.communicate(timeout=5)
