"""swarm_smoke_test against a mock of the API."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.modules import swarm_smoke_network, swarm_smoke_test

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
def test_outcome_is_reported_and_container_and_image_are_removed(
    responses, error, monkeypatch, capsys, tmp_path
):
    calls, record = [], tmp_path / "record"

    def call(_client, method, path, *_, **__):
        calls.append((method, path))
        response = (RESPONSES | responses).get(path.removeprefix(f"/containers/{NAME}"))
        if isinstance(response, ApiError):
            raise response
        return response

    monkeypatch.setattr(Client, "call", call)
    options = {"network": "test", "wait_timeout": 0, "record": str(record), "fingerprint": "f"}
    result = run_module(capsys, "/unused", "swarm_smoke_test", **options)
    assert [path.read_text() for path in tmp_path.iterdir()] == ([] if error else ["f"])
    assert result.get("address") == (None if error else "10.0.1.2")
    assert error in result.get("msg", "")
    assert calls[-2:] == [("DELETE", f"/containers/{NAME}"), ("DELETE", f"/images/{NAME}")]


def test_test_leaves_the_container_of_a_simultaneous_one_alone(monkeypatch, capsys):
    monkeypatch.setattr(Client, "call", lambda *_, **__: pytest.fail("the second test made a request"))
    with swarm_smoke_test.exclude_other_tests():
        monkeypatch.setattr(swarm_smoke_test, "LOCK_TIMEOUT_S", 0)
        result = run_module(capsys, "/unused", "swarm_smoke_test", network="test")
    assert "another run is still active" in result["msg"]


def test_run_removes_its_own_network_and_leftovers_but_not_that_of_a_simultaneous_run(monkeypatch, capsys):
    old, own = "2027-01-04T11:00:00.123456789Z", f"{NAME}-of-mine"
    networks = {f"{NAME}-{'0' * 12}": old, own: old}
    busy = [ApiError("network is in use by task", 400)]

    def call(_client, method, path, _query=None, body=None, **_):
        if method == "POST":
            networks[body["Name"]] = "2027-01-04T12:00:00Z"
        elif method == "DELETE" and networks[path.removeprefix("/networks/")] != old and busy:
            raise busy.pop()
        elif method == "DELETE":
            del networks[path.removeprefix("/networks/")]
        return [{"Name": name, "Created": created} for name, created in networks.items()]

    def apply(run_id, state):
        return run_module(capsys, "/unused", "swarm_smoke_network", run_id=run_id, state=state)["name"]

    monkeypatch.setattr(Client, "call", call)
    monkeypatch.setattr(swarm_smoke_network, "POLL_INTERVAL_S", 0)
    first, second = apply("first", "present"), apply("second", "present")
    assert set(networks) == {own, first, second}
    apply("first", "absent")
    assert (set(networks), busy) == ({own, second}, [])
