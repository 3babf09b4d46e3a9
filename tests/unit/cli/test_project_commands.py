"""The daily commands in a project's directory, against an agent's real API."""

import asyncio
import contextlib
import json
import os
import re
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from swarm_agent import cli
from swarm_agent.cli import contexts
from swarm_agent.core.manager.log_reading import LogLine
from tests.lib.saved_images import make_tar
from tests.unit.cli.test_images import docker, run  # noqa: F401
from tests.unit.cli.test_ssh import SSH
from tests.unit.core.api.backend_double import replace, skip_monitoring
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

COMPOSE = """
services:
  web:
    image: web:1
    deploy:
      update_config: {order: start-first}
      labels: {swarm-agent.http.hosts: shop.example.com, swarm-agent.http.port: "80"}
  db: {image: "db:1"}
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    skip_monitoring(monkeypatch)
    Path("swarmctl.toml").write_text('stack = "shop"')


def test_commands_need_no_name(run):  # noqa: F811
    def story(swarmctl, store):
        Path("compose.yaml").write_text(COMPOSE)
        swarmctl("stack", "deploy", "-d", "--resolve-image=never")
        assert swarmctl("stack", "ls").split() == ["NAME", "SERVICES", "shop", "2"]
        assert re.search(r"shop_web +\w+ +\d/1 .* https://shop.example.com", swarmctl("stack", "ps"))
        assert [one["Name"] for one in json.loads(swarmctl("stack", "ps", "--json"))] == [
            "shop_db",
            "shop_web",
        ]
        assert swarmctl("stack", "diff") == "shop is as it was deployed\n"
        assert swarmctl("revisions", "web") == swarmctl("revisions", "shop_web")
        assert swarmctl("logs", "web.9") == "swarmctl: task shop_web.9 not found\nexit 2"
        for words in ("logs wbe", "exec wbe ls", "run wbe", "why wbe"):
            assert "note: the services of stack shop are db, web (did you mean web?)\nswarmctl:" in swarmctl(
                *words.split()
            )
        assert "swarmctl: service or task wbe not found" in swarmctl("logs", "wbe")
        assert "did you mean" not in swarmctl("logs", "other")
        assert "service shop_web is not a job" in swarmctl("run", "web")
        assert "required: STACK" in swarmctl("stack", "rm")
        assert "stack blog not found" in swarmctl("stack", "logs", "blog")
        Path("swarmctl.toml").unlink()
        assert "name the stack" in swarmctl("stack", "ps")

    run(story)


def test_ps_points_to_another_stack(run):  # noqa: F811
    def story(swarmctl, store):
        Path("compose.yaml").write_text(COMPOSE)
        swarmctl("stack", "deploy", "-d", "--resolve-image=never")
        Path("blog.yaml").write_text("services: {web: {image: web}}")
        swarmctl("stack", "deploy", "-d", "--resolve-image=never", "-c", "blog.yaml", "blog")
        assert "has db, web. For the stack blog, run swarmctl stack ps blog\n" in swarmctl("ps", "blog")
        assert "stack shop has db, web\n" in swarmctl("ps", "other")

    run(story)


def test_two_names_for_the_stack_are_refused(run):  # noqa: F811
    def story(swarmctl, store):
        Path("compose.yaml").write_text(f"name: blog{COMPOSE}")
        output = swarmctl("stack", "deploy", "-d", "--resolve-image=never")
        assert "is called blog, but the other commands use the stack shop, so nothing was changed" in output
        assert (output[-6:], list(store.services.all())) == ("exit 2", [])
        assert "blog_web would be created" in swarmctl("stack", "plan", "--resolve-image=never", "blog")
        output = swarmctl("stack", "plan", "--resolve-image=never", "-c", "compose.yaml")
        assert "service blog_web would be created" in output
        assert "the other commands use the stack shop" in output

    run(story)


def test_comment_in_the_env_file_allows_two_names_with_a_warning(run):  # noqa: F811
    def story(swarmctl, store):
        Path("compose.yaml").write_text(f"name: blog{COMPOSE}")
        Path(".env").write_text("# COMPOSE_PROJECT_NAME=demo")
        output = swarmctl("stack", "deploy", "-d", "--resolve-image=never")
        assert "warning: the Compose project is called blog, but the other commands use" in output
        assert {one.spec.name for one in store.services.all()} == {"blog_db", "blog_web"}

    run(story)


def test_stack_is_reached_through_its_second_manager(shop, tmp_path, monkeypatch, capsys):  # noqa: F811
    async def story(s):
        (tmp_path / "ssh").write_text(SSH.format(log=str(tmp_path / "log"), agent=s.home.path))
        (tmp_path / "ssh").chmod(0o755)
        s.write("swarmctl.toml", 'stack = "shop"\nmanagers = ["nobody", "root@two.test"]')
        s.write("compose.yaml", COMPOSE)
        await s.deploy()
        assert re.search(r"shop_db +healthy +1/1 +host\d +converged\n", await s.run("ps"))
        tasks = sorted(s.home.backend.store.tasks.all(), key=lambda task: task.service_name)
        s.home.backend.lines = [LogLine(task, 1, b"", b"", b"hello\n") for task in tasks]
        await asyncio.to_thread(cli.main, ["stack", "logs"])
        printed = capsys.readouterr()
        assert re.fullmatch(r"shop_db\.1@\S+ \| hello\nshop_web\.1@\S+ \| hello\n", printed.out)
        assert "cannot reach swarm-agent at ssh://nobody" in printed.err
        assert s.home.backend.asked_logs.stack == "shop"

        await asyncio.to_thread(cli.main, ["stack", "deploy", "--resolve-image=never"])
        printed = capsys.readouterr()
        assert printed.out.endswith("stack shop is as declared\n")
        assert printed.err.startswith("swarm: ssh://root@two.test (from swarmctl.toml)\n")
        assert re.search(r"\nshop_web: https://shop.example.com\nfinished in \d+\.\d s\n$", printed.err)

    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for name in ("DOCKER_CONFIG", "XDG_CACHE_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "SWARM_AGENT_SOCKET"):
        monkeypatch.delenv(name, raising=False)
    for name in ("AGENT_CONFIG", "AGENT_SOCKET"):
        monkeypatch.setattr(contexts, name, str(tmp_path / "absent"))
    shop(story)


def show_on_terminal(monkeypatch, command):
    """Return the rows that remain on a terminal of 80 columns."""
    reader, line = os.openpty()

    def read():
        data = b""
        with contextlib.suppress(OSError):  # how Linux reports the end
            while piece := os.read(reader, 4096):
                data += piece
        os.close(reader)
        return data.decode()

    with ThreadPoolExecutor(1) as pool:
        written = pool.submit(read)
        with open(line, "w", 1) as terminal, monkeypatch.context() as patch:
            for name, value in (("TERM", "xterm"), ("COLUMNS", "80"), ("LINES", "24")):
                patch.setenv(name, value)
            patch.setattr(sys, "stdout", terminal)
            patch.setattr(sys, "stderr", terminal)
            command()
    rows = [""]
    for piece in re.split(r"(\n|\r|\x1b\[[\d;?]*\w)", written.result()):
        if piece == "\n":
            rows.append("")
        elif piece == "\x1b[1A":
            rows.pop()
        elif piece in ("\x1b[K", "\x1b[2K"):
            rows[-1] = ""
        elif not piece.startswith(("\x1b", "\r")):
            rows[-1] += piece
    return [row[at : at + 80] for row in rows for at in range(0, len(row) or 1, 80)]


@pytest.fixture
def build(docker, tmp_path, monkeypatch):  # noqa: F811
    """Let builds print 40 lines, and fail while the file ``broken`` exists."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/docker").write_text(
        '#!/bin/sh\ncase "$2" in --platform*) seq -f "step %g" 40; test -e broken && exit 1; esac\n'
        f'exec {docker.folder}/docker "$@"\n'
    )
    (tmp_path / "bin/docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    return docker


def test_small_change_fits_on_one_screen(shop, build, monkeypatch):  # noqa: F811
    def deploy(socket, words):
        with tempfile.TemporaryDirectory(dir="/tmp") as folder, contextlib.suppress(SystemExit):
            link = f"{folder}/agent"  # the output has the path, and a long one wraps
            Path(link).symlink_to(socket)
            cli.main(["--socket", link, "stack", *words, "--timeout=15"])

    async def show(s, *words):
        words = words or ("deploy", "--resolve-image=never")
        shown = asyncio.create_task(
            asyncio.to_thread(show_on_terminal, monkeypatch, lambda: deploy(s.home.path, words))
        )
        while not shown.done():
            later = s.home.backend.now() + 10**10  # past the monitor period
            monkeypatch.setattr(s.home.backend, "now", lambda later=later: later)
            s.home.backend.settle()
            await asyncio.sleep(0.05)
        return shown.result()

    async def story(s):
        for node in list(s.home.backend.store.nodes.all()):
            s.home.backend.put(replace(node, feature_level=s.home.backend.store.feature_level))
        others = "".join(f"  {name}: {{build: .}}\n" for name in ("worker", "report", "migrate"))
        s.write(
            "compose.yaml", COMPOSE.replace("image: web:1", "build: .").replace("  db:", f"{others}  db:")
        )
        await s.deploy()
        build.produce(make_tar({"app": b"two"}))
        rows = await show(s)
        assert len(rows) <= 24, rows
        assert re.search(r"shop_web updated: .*image \w{12} -> \w{12}$", "\n".join(rows), re.MULTILINE)
        assert rows[-3] == "shop_web: https://shop.example.com"

        rows = await show(s, "rollback", "--yes")
        assert rows[-3] == "shop_web: https://shop.example.com", rows
        assert rows[-2].startswith("finished in ")

        s.write("broken", "")
        assert [row for row in await show(s) if row.startswith("step")] == [f"step {n}" for n in range(1, 41)]

    shop(story)
