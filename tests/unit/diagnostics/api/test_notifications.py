"""Settings of notifications, by the API, swarmctl and the collection's modules."""

from __future__ import annotations

import io

import pytest

from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import NODE_ID, play, replace
from tests.unit.core.api.test_swarmctl_calls import swarmctl
from tests.unit.diagnostics.api.test_mutes import exit_code

PATH = "/swarm-agent/notifications"
URL = "json://hooks.example/hush"
PING = "https://ping.example/hush"


def list_silences(home):
    now = home.backend.now()
    return [(one.node, round((one.until - now) / 1e9)) for one in home.backend.store.notifications.silences]


def test_swarmctl_adds_tests_lists_and_removes(tmp_path, capsys, monkeypatch):
    async def story(home):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{URL}\n".encode())))
        output = await swarmctl(home, capsys, "notify", "add", "ops")
        assert output == "receiver ops added\nops: test message sent\n"
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(PING.encode())))
        await swarmctl(home, capsys, "notify", "heartbeat")
        sent = [(one.action, one.url) for one in home.backend.transmitted]
        assert sent == [("check", URL), ("send", URL), ("ping", PING)]
        listed = await swarmctl(home, capsys, "notify", "ls")
        assert [row.split()[:2] for row in listed.splitlines()[1:]] == [
            ["ops", "json"],
            ["heartbeat", "https"],
        ]
        assert "hush" not in await swarmctl(home, capsys, "notify", "ls", "--json")
        home.backend.transmit_error = "connection refused"
        code, output = await exit_code(home, capsys, "notify", "test")
        assert (code, "ops: connection refused" in output) == (2, True)
        for name in ("ops", "heartbeat"):
            await swarmctl(home, capsys, "notify", "rm", name)
            assert (await exit_code(home, capsys, "notify", "rm", name))[0] == 2
        assert home.backend.store.notifications is None

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("path", "body", "words"),
    [
        ("", {"Receivers": {URL: URL}}, "invalid receiver name"),
        ("", {"Receivers": {"heartbeat": URL}}, "reserved"),
        ("", {"Receivers": {"ops": "hush"}}, "must begin with a scheme"),
        ("", {"Receivers": {"ops": f"{URL}\n{URL}"}}, "control character"),
        ("", {"Receivers": {"ops": URL * 1000}}, "the limit is 4096"),
        ("", {"Receivers": {f"r{n}": URL for n in range(9)}}, "may have at most 8 receivers"),
        ("", {"Receivers": {"ops": [URL]}}, "invalid request"),
        ("", {"Receivers": {"ops": URL}}, "receiver ops: not accepted"),
        ("", {URL: "ops"}, "unknown field"),
        ("", {"HeartbeatURL": URL}, "must have the form"),
        ("", {"HeartbeatURL": "http://[hush"}, "must have the form"),
        ("/test", {"Receiver": URL}, "invalid receiver name"),
        ("/test", {}, "there are no receivers"),
        ("/silences", {"For": -1}, "between 0 and 30 days"),
        ("/silences", {"For": 1, "Nodes": ["nobody"]}, "node nobody not found"),
    ],
)
def test_bad_request_is_rejected_without_quoting_a_url(tmp_path, path, body, words):
    async def story(home):
        home.backend.transmit_error = "not accepted"
        status, message = await home.refusal("POST", PATH + path, body)
        assert (status < 500, words in message, "hush" in message) == (True, True, False), message
        assert home.backend.store.notifications is None

    play(tmp_path, story)


def test_module_is_idempotent_and_supports_check_mode(tmp_path, capsys):
    async def story(home):
        modules = Modules(home, capsys)

        async def declare(**options):
            result = await modules.run("swarm_settings", **options)
            assert "hush" not in str(result)
            assert result["changed"] == bool(result["changes"])
            return result["changes"]

        both = {"notification_urls": {"ops": URL, "chat": URL}, "notification_heartbeat_url": PING}
        added = ["receiver chat added", "heartbeat added", "receiver ops added"]
        assert await declare(check=True, **both) == added
        assert home.backend.store.notifications is None
        assert [await declare(**both), await declare(**both), await declare()] == [added, [], []]
        changes = await declare(notification_urls={"ops": f"{URL}2"})
        assert changes == ["receiver chat removed", "receiver ops changed"]
        assert await declare(notification_heartbeat_url="") == ["heartbeat removed"]
        assert home.backend.store.notifications.urls == {"ops": f"{URL}2"}
        assert (await modules.run("swarm_settings", notification_urls={"ops": None}))["failed"]
        assert all(one.action == "check" for one in home.backend.transmitted)

    play(tmp_path, story)


def test_playbook_ends_only_its_own_silence_even_of_a_removed_node(tmp_path, capsys):
    async def story(home):
        modules = Modules(home, capsys)

        async def run(step, **options):
            result = await modules.run("swarm_maintenance", step=step, reason="playbook", **options)
            assert (result["changed"], result.get("failed")) == (False, None), result

        await run("silence", nodes=[NODE_ID])
        assert home.backend.store.notifications is None
        await home.ask("POST", PATH, {"Receivers": {"ops": URL}})
        await run("unsilence")
        await run("silence", nodes=["gone"])
        assert list_silences(home) == []
        await swarmctl(home, capsys, "notify", "silence", "--for", "2h", "--node", "host1")
        await run("silence", nodes=[NODE_ID, "gone"])
        assert list_silences(home) == [("host1", 7200), ("host1", 900)]
        node = home.backend.store.nodes.get(NODE_ID)
        home.backend.put(replace(node, description=replace(node.description, hostname="other")))
        await run("unsilence")
        assert list_silences(home) == [("host1", 7200), ("host1", 60)]
        await swarmctl(home, capsys, "notify", "unsilence")
        assert list_silences(home) == []

    play(tmp_path, story)
