"""The daemon works on a Python that was built for an old C library."""

import os
import signal
import subprocess

import pytest

from swarm_agent.core.netd import lease_watchdog
from swarm_agent.core.system import syscalls
from swarm_agent.data.backups.repository import state_archive


@pytest.fixture(autouse=True)
def portable_python(monkeypatch):
    for name in ("os.memfd_create", "os.pidfd_open", "signal.pidfd_send_signal"):
        monkeypatch.delattr(name, raising=False)


def test_memory_file_is_readable_and_not_inherited():
    with os.fdopen(syscalls.memfd_create("test"), "wb", buffering=0) as file:
        file.write(b"key")
        assert os.pread(file.fileno(), 9, 0) == b"key"
        assert not os.get_inheritable(file.fileno())


def test_state_backup_has_a_buffer():
    with state_archive.open_buffer() as buffer:
        assert buffer.write(b"state") == 5


def test_expired_lease_kills_the_process(monkeypatch, tmp_path):
    with subprocess.Popen(["sleep", "30"]) as process:
        monkeypatch.setattr(
            "swarm_agent.core.netd.lease_watchdog._belongs", lambda pid, _: pid == process.pid
        )
        lease_watchdog.kill(lease_watchdog.LeaseRecord("container", str(tmp_path / "engine.sock"), 0.0))
        assert process.wait() == -signal.SIGKILL


def test_failure_raises_the_errno():
    with pytest.raises(OSError, match="Bad file descriptor"):
        syscalls.pidfd_send_signal(-1, 0)
