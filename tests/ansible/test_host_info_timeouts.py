"""Programs that hang while a host is inspected."""

import os
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.modules import swarm_host_info


def fail(msg):
    raise SystemExit(msg)


@pytest.mark.parametrize(
    ("program", "inspect"),
    [
        ("ip", swarm_host_info.addresses),
        ("unshare", swarm_host_info.kernel),
        ("ufw", swarm_host_info.inspect_ufw),
    ],
)
def test_hanging_program_fails_the_module_with_its_name(tmp_path, monkeypatch, program, inspect):
    """A surviving child would keep the output open, and block the call."""
    for name in ("ip", "nft", "unshare", "ufw"):
        (tmp_path / name).write_text("#!/bin/sh\nsleep 600\nexit\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(swarm_host_info, "COMMAND_TIMEOUT_S", 0.05)
    with pytest.raises(SystemExit, match=f"`{program} .* did not end within 0.05 s"):
        inspect(SimpleNamespace(params={"checks": ["agent"]}, fail_json=fail))
