"""swarm_smoke_test against a mock of the API."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client

from tests.lib.ansible_modules import run_module

NAME = "swarm-agent-smoke-test"
RESPONSES = {
    "/images/create": b'{"status": "sha256:0"}',
    "/json": {"NetworkSettings": {"Networks": {"test": {"IPAMConfig": {"IPv4Address": "10.0.1.2"}}}}},
    "/wait": {"StatusCode": 0},
    "/logs": b"10.0.1.2        STREAM alias\r\n",
}


@pytest.mark.parametrize(
    ("responses", "error"),
    [
        ({}, ""),
        ({"/images/create": b'{"errorDetail": {"message": "no space left"}}'}, "no space left"),
        ({"/containers/create": ApiError("no manager", 503)}, "no manager"),
        ({"/start": ApiError("no default route", 500)}, "no default route"),
        ({"/logs": b"", "/wait": {"StatusCode": 2}}, "did not resolve to 10.0.1.2 (getent exited with 2"),
        ({"/logs": b"10.0.1.20 STREAM alias"}, "did not resolve to 10.0.1.2 "),
    ],
)
def test_outcome_is_reported_and_container_and_image_are_removed(responses, error, monkeypatch, capsys):
    calls = []

    def call(_client, method, path, *_, **__):
        calls.append((method, path))
        response = (RESPONSES | responses).get(path.removeprefix(f"/containers/{NAME}"))
        if isinstance(response, ApiError):
            raise response
        return response

    monkeypatch.setattr(Client, "call", call)
    result = run_module(capsys, "/unused", "swarm_smoke_test", network="test", wait_timeout=0)
    assert result.get("address") == (None if error else "10.0.1.2")
    assert error in result.get("msg", "")
    assert calls[-2:] == [("DELETE", f"/containers/{NAME}"), ("DELETE", f"/images/{NAME}")]
