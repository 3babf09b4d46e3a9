"""``swarmctl top``: what it shows for which keys, and the whole of it in a real terminal."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
import time
from fcntl import ioctl
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.cli.top import HELP, TopView, keys_in, pressed, rows_of, screen
from swarm_agent.core.manager.log_reading import LogLine
from tests.unit.core.api.backend_double import House, play
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, swarmctl, with_nodes

HOSTILE = "web\x1b[2J\u202e"


def summarize(state):
    return {"State": state, "Done": 1, "Total": 1}


def facts(services: int = 3) -> dict[str, Any]:
    task = {"Id": "t", "Service": "web", "Slot": 1, "State": "running", "Since": 0, "Why": ""}
    node = {
        "Id": "n",
        "Name": "host1",
        "Role": "manager",
        "State": "ready",
        "Availability": "active",
        "Cpu": 0.5,
        "Cpus": 4,
        "Memory": 2**30,
        "MemoryOf": 2**33,
        "Tasks": [task],
    }
    service = {"Status": summarize("healthy"), "Image": "web:1", "Ports": "", "Why": ""}
    return {
        "Index": 1, "At": 90 * 10**9, "Leaderless": 0, "Managers": 1, "ManagersOf": 1, "Troubles": [{"Code": "NODE_FULL", "Node": "host1", "What": "the disk is full", "Severity": "warning", "Means": "", "Do": ""}], "Nodes": [node],
        "Services": [{**service, "Id": str(number), "Name": f"s{number}"} for number in range(services)],
    }  # fmt: skip


def typed(keys: str, view: TopView = TopView()) -> TopView:  # noqa: B008 - immutable
    for key in keys:
        view = pressed(view, key, facts())
    return view


def test_keys() -> None:
    assert keys_in("x\x1b[Aq\r") == ["x", "k", "q", "\n"]
    assert typed("n").kind == "nodes"
    assert typed("jjjjk").selected == 1
    assert typed("/s2\n") == TopView(filter="s2")
    assert rows_of(facts(), typed("/s2\n"))[1:] == [
        ("s2", "healthy", "1/1", "-", "- / -", "-", "- / -", "web:1", "", "")
    ]
    assert typed("/xx\x1b") == TopView()
    assert typed("/sq\b").filter == "s", "letters are no commands while one types"
    assert typed("j\n").asked == "s1"
    assert typed("t\n").asked == "web"
    assert typed("j\nq") == TopView(selected=1), "any key leads back"
    assert typed("jl") == TopView(selected=1, asked="s1", logs=True)
    assert typed("jlx") == TopView(selected=1)
    assert typed("q").ended


@pytest.mark.parametrize("height", [5, 10, 24])
def test_a_screen_is_as_large_as_the_terminal(height: int) -> None:
    many = facts(100)
    many["Services"][0]["Name"] = HOSTILE
    for selected in (0, 50, 99):
        lines = screen(many, TopView(selected=selected), [], 60, height)
        assert len(lines) == height
        assert max(map(len, lines)) <= 60
        assert not re.search(r"[\x00-\x1f\u202e]", "".join(lines))
        if height > 5:
            assert [line for line in lines if line.startswith(">")] == [
                line for line in lines if line.startswith(f">{'web[2J' if not selected else f's{selected}'} ")
            ]
    assert lines[-1] == HELP[:59] + "…"


def test_worst_come_first_and_cuts_are_marked():
    shown = facts()
    shown["Troubles"] *= 9
    shown["Services"][1] |= {
        "Status": summarize("degraded"),
        "Image": "registry.example.com:5000/shop/web:2026.12.1",
    }
    shown["Services"][2] |= {
        "Status": summarize("crash loop"),
        "Ports": "8104:8080/tcp",
        "Cause": "x" * 200,
    }
    assert [row[:2] for row in rows_of(shown, TopView())[1:]] == [
        ("s2", "crash loop"),
        ("s1", "degraded"),
        ("s0", "healthy"),
    ]
    for width in range(80, 160):
        lines = screen(shown, TopView(), [], width, 24)
        assert lines[6] == "! and 4 more: swarmctl doctor"
        assert re.search(r" 8104:8080/tcp  x{15,}…$", lines[9]), width


def test_usage_is_shown_sorted_and_plotted():
    stats = {
        "1": {"Cpu": 0.5, "Memory": 1 << 20},
        "2": {"Cpu": 0.1, "Memory": 1 << 30, "MemoryLimit": 2 << 30},
    }
    shown = facts() | {"Stats": stats, "History": [{"Age": 60, "Cpu": 0.25, "Memory": 1 << 30}]}
    assert [rows_of(shown, typed(keys))[1][0] for keys in ("c", "m", "mm")] == ["s1", "s2", "s0"]
    assert rows_of(shown, typed("m"))[1][3:7] == ("0.10", "- / -", "1 GiB", "- / 2 GiB")
    assert screen(shown, TopView(), [], 80, 24)[-2].endswith("█  peak 1 GiB")


def test_it_without_a_terminal(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: House) -> None:
        await create(home)
        (line,) = (await swarmctl(home, capsys, "top", "--changes", "1")).splitlines()
        assert json.loads(line)["Services"][0]["Name"] == "web"

    play(tmp_path, story)


def test_it_in_a_terminal(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home, "host2")
        large = {"Reservations": {"MemoryBytes": 1 << 45}}
        await create(
            home, {**SPEC, "Name": "db", "TaskTemplate": {**SPEC["TaskTemplate"], "Resources": large}}
        )

        home.backend.lines = [
            LogLine(next(iter(home.backend.store.tasks.all())), 1, b"", b"", b"hello from db\n")
        ]

        def use() -> list[str]:
            child, terminal = start_in_terminal(home.path, "top", size=(24, 100))
            seen = [
                until(terminal, "db "),
                press(terminal, "n", "host2"),
                press(terminal, "s", "SERVICE"),
                press(terminal, "\n", ".1  pending"),
                press(terminal, "x", "SERVICE"),
                press(terminal, "l", "hello from db"),
            ]
            os.write(terminal, b"xq")
            seen.append(until(terminal, "\x1b[?1049l"))
            assert child.wait() == 0
            os.close(terminal)
            return seen

        assert "down" in (await asyncio.to_thread(use))[0]

    play(tmp_path, story)


def press(terminal: int, key: str, text: str) -> str:
    os.write(terminal, key.encode())
    return until(terminal, text)


def start_in_terminal(path, *words, size, env=None):
    """Return the process of swarmctl and our end of its controlling terminal."""
    ours, theirs = pty.openpty()
    ioctl(ours, termios.TIOCSWINSZ, struct.pack("HHHH", *size, 0, 0))
    command = ["setsid", "--ctty", sys.executable, "-m", "swarm_agent.cli", "--socket", path, *words]
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=env)
    os.close(theirs)
    return process, ours


def until(terminal: int, text: str) -> str:
    """What the terminal gets until this text is there."""
    seen, deadline = "", time.monotonic() + 60
    while text not in seen:
        left = deadline - time.monotonic()  # what is drawn again and again never falls silent
        assert left > 0, f"{text!r} does not come; seen: {seen[-4000:]!r}"
        assert select.select([terminal], [], [], left)[0], f"nothing more comes; seen: {seen!r}"
        seen += os.read(terminal, 1 << 16).decode(errors="replace")
    return seen
