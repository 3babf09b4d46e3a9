"""swarmctl with the real ssh, sshd and docker CLI over a slow link, against the routes of one manager."""

import asyncio
import contextlib
import http.client
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from swarm_agent.cli import client
from swarm_agent.core.api.router import Api
from swarm_agent.core.manager.log_reading import LogLine
from tests.lib.loopback_sshd import HOST, SSHD, LoopbackSshd, SshLaptop, write_script
from tests.lib.saved_images import list_members, make_config, make_tar
from tests.lib.slow_link import SlowLink
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_handlers import a_task, create
from tests.unit.core.api.test_swarmctl_calls import with_nodes

pytestmark = pytest.mark.skipif(not Path(SSHD).exists(), reason="needs openssh-server")
IMPATIENT = ("ServerAliveInterval 1", "ServerAliveCountMax 3")


def wait_until(condition, timeout=60):
    deadline = time.monotonic() + timeout
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


class Manager:
    """Has the service web with three tasks. Requests that contain ``held`` get no response."""

    def __init__(self):
        self.requests, self.lines, self.held = [], [], None
        self.lost = None  # the next request that contains this is applied, but gets no response

    def log(self, text):
        stamp = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}000Z".encode()
        for task in self.tasks:
            self.lines.append(LogLine(task, 1, stamp, b"", f"{text}\n".encode()))

    async def read_logs(self, query):
        since, done = float(query.engine.get("since", 0)), 0
        while True:
            lines, done = self.lines[done:], len(self.lines)
            yield [one for one in lines if datetime.fromisoformat(one.stamp.decode()).timestamp() >= since]
            if not query.follow:
                return
            await asyncio.sleep(0.05)

    def count(self, text):
        return sum(text in request for request in self.requests)


@pytest.fixture
def manager(tmp_path, monkeypatch):
    manager, is_ready, is_done = Manager(), threading.Event(), threading.Event()
    handle = Api.handle

    async def record(api, request):
        manager.requests.append(f"{request.method} {request.target}")
        if manager.held and manager.held in request.target:
            await asyncio.Event().wait()
        response = await handle(api, request)
        if manager.lost and manager.lost in request.target:
            manager.lost = None
            await asyncio.Event().wait()
        return response

    async def serve(home):
        with_nodes(home)
        await create(home)
        (service,) = home.backend.store.services.all()
        manager.tasks = [a_task(str(slot) * 25, service, slot=slot) for slot in (1, 2, 3)]
        for task in manager.tasks:
            home.backend.put(task)
        manager.path, manager.home, home.backend.logs = home.path, home, manager.read_logs
        manager.requests.clear()
        manager.log("first")
        is_ready.set()
        await asyncio.to_thread(is_done.wait)

    monkeypatch.setattr(Api, "handle", record)
    thread = threading.Thread(target=play, args=(tmp_path, serve))
    thread.start()
    assert is_ready.wait(60)
    yield manager
    is_done.set()
    thread.join()


@pytest.fixture
def sshd(tmp_path, manager):
    with contextlib.closing(LoopbackSshd(tmp_path, manager.path)) as sshd:
        yield sshd


@pytest.fixture
def laptop(tmp_path, sshd):
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as temporary,
        contextlib.closing(SlowLink(sshd.address)) as link,
        contextlib.closing(SshLaptop(tmp_path, link)) as laptop,
    ):
        link.is_limited, laptop.environment["TMPDIR"] = True, temporary
        (tmp_path / "compose.yaml").write_text("services: {app: {image: registry.test/app:1}}")
        yield laptop


@pytest.fixture
def own_master(laptop):
    """The options of a user who shares logins."""
    path = f"{laptop.environment['TMPDIR']}/own"
    yield "ControlMaster auto", "ControlPersist 120", f"ControlPath {path}"
    subprocess.run(["ssh", "-S", path, "-O", "exit", HOST], env=laptop.environment, check=False)


def read_lines(process, count):
    return sorted(process.stdout.readline().replace("@host1", "").strip() for _ in range(count))


def list_lines(*texts):
    return sorted(f"web.{slot} | {text}" for slot in (1, 2, 3) for text in texts)


def follow(laptop):
    process = laptop.start("logs", "-f", "web")
    assert read_lines(process, 3) == list_lines("first")
    return process


def deploy(laptop, manager, timeout):
    process = laptop.start("stack", "deploy", "--resolve-image=never", f"--timeout={timeout}", "shop")
    wait_until(lambda: manager.count("?change=") >= 3 or process.poll() is not None)
    return process


def assert_nothing_is_left(laptop):
    wait_until(
        lambda: not laptop.list_ssh_processes() and not any(Path(laptop.environment["TMPDIR"]).iterdir()), 10
    )


def count_sessions(sshd):
    return (sshd.folder / "sshd.log").read_text().count("Starting session")


def test_logs_need_one_session_and_no_request_for_each_task(laptop, manager, sshd):
    sshd.configure("LogLevel VERBOSE")
    code, output, errors = laptop.run("logs", "web")
    assert (code, output.count("@host1 | first")) == (0, 3)
    assert re.fullmatch(r"note: the log begins at \S+\n", errors)
    assert (laptop.link.logins, count_sessions(sshd), manager.count("") - manager.count("_ping")) == (1, 1, 4)
    assert not laptop.list_ssh_processes()
    assert_nothing_is_left(laptop)


def test_deployment_needs_one_session(laptop, manager, sshd):
    sshd.configure("LogLevel VERBOSE")
    process = deploy(laptop, manager, 3)
    assert process.wait(60) == 4, process.stderr.read()
    assert (laptop.link.logins, count_sessions(sshd)) == (1, 1)


def test_login_begins_before_the_files_are_read(laptop):
    os.mkfifo(laptop.folder / "variables")
    process = laptop.start(
        "stack", "plan", "--resolve-image=never", "--env-file=variables", "-c", "compose.yaml", "shop"
    )
    wait_until(lambda: laptop.link.logins)
    (laptop.folder / "variables").write_text("A=1")
    output, errors = process.communicate(timeout=60)
    assert (process.returncode, "shop_app" in output, laptop.link.logins) == (0, True, 1), errors


def test_local_error_ends_the_login_that_has_begun(laptop):
    laptop.link.rtt_s = 60
    code, _, errors = laptop.run("deploy", "--env-file=absent", "shop")
    assert (code, errors.splitlines()[-1]) == (2, "swarmctl: there is no file absent")
    assert_nothing_is_left(laptop)


def test_upload_resumes_after_a_lost_connection(laptop):
    layer = make_tar({"noise": os.urandom(10 << 20)})
    (laptop.folder / "web.tar").write_bytes(
        make_tar(list_members("oci", {"web:1": [(make_config([layer]), [layer])]}))
    )
    process = laptop.start("image", "push", "-i", "web.tar")
    wait_until(lambda: laptop.link.up.total > 2 << 20)
    laptop.link.cut()
    output, errors = process.communicate(timeout=120)
    assert (process.returncode, laptop.link.logins) == (0, 2), errors
    assert "swarm.internal/web:1@sha256:" in output


@pytest.mark.parametrize(("sessions", "is_shared"), [(10, True), (2, False)])
def test_dashboard_serves_concurrent_streams(laptop, sshd, sessions, is_shared):
    sshd.configure(f"MaxSessions {sessions}")
    link = urlsplit(re.search(r"http://\S+", laptop.start("dashboard").stdout.readline())[0])

    def get(target, **headers):
        connection = stack.enter_context(
            contextlib.closing(http.client.HTTPConnection("127.0.0.1", link.port))
        )
        connection.request("GET", target, headers={"Host": link.netloc, **headers})
        return stack.enter_context(connection.getresponse())

    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as threads:
        cookie = get(link.path).getheader("Set-Cookie").partition(";")[0]
        targets = [f"/swarm-agent/dashboard/{page}" for page in ("", "nodes", "services", "stacks")]
        assert [one.status for one in threads.map(lambda one: get(one, Cookie=cookie), targets)] == [200] * 4
    assert (laptop.link.logins == 1) == is_shared


def test_passphrase_is_asked_once_with_a_forced_command_and_a_long_temporary_folder(laptop, sshd, manager):
    folder = laptop.folder
    key = (folder / "key.pub").read_text()
    (folder / "authorized_keys").write_text(f'restrict,command="exec {sshd.dial}" {key}')
    sshd.configure("DisableForwarding yes")
    subprocess.run(["ssh-keygen", "-q", "-p", "-N", "secret", "-f", folder / "key"], check=True)
    write_script(folder / "askpass", f"echo >>{folder}/prompts; echo secret")
    (long := folder / ("long name%" * 12)).mkdir()
    laptop.environment |= {
        "SSH_ASKPASS": f"{folder}/askpass",
        "SSH_ASKPASS_REQUIRE": "force",
        "TMPDIR": str(long),
    }
    laptop.configure("RemoteCommand tmux", "RequestTTY force")
    process = follow(laptop)
    manager.tasks = [a_task("4" * 25, *manager.home.backend.store.services.all(), slot=4)]
    manager.home.backend.put(*manager.tasks)
    manager.log("its name needs a second session")
    assert read_lines(process, 1) == ["web.4 | its name needs a second session"]
    assert (laptop.link.logins, (folder / "prompts").read_text()) == (1, "\n")


def test_persistent_master_of_the_user_serves_the_next_command(laptop, own_master):
    laptop.configure(*own_master)
    assert [laptop.run("logs", "web")[0] for _ in range(2)] == [0, 0]
    assert laptop.link.logins == 1


def test_commands_that_race_for_the_master_of_the_user_leave_only_that(laptop, own_master):
    laptop.configure(*own_master)
    laptop.link.rtt_s = 0.3
    with ThreadPoolExecutor() as threads:
        assert list(threads.map(lambda _: laptop.run("logs", "web")[0], range(2))) == [0, 0]
    subprocess.run(["ssh", "-O", "exit", HOST], env=laptop.environment, check=True)
    assert_nothing_is_left(laptop)


def test_master_of_the_user_is_started_with_a_forced_command(laptop, sshd, own_master):
    key = (laptop.folder / "key.pub").read_text()
    (laptop.folder / "authorized_keys").write_text(f'restrict,command="exec {sshd.dial}" {key}')
    sshd.configure("MaxSessions 1")
    laptop.configure(*own_master)
    assert (laptop.run("logs", "web")[0], laptop.link.logins) == (0, 1)


@pytest.mark.parametrize("kind", ["defaults", "own keep-alive", "own master"])
def test_followed_log_continues_after_silence(laptop, manager, own_master, kind):
    laptop.configure(*{"defaults": (), "own keep-alive": IMPATIENT, "own master": own_master}[kind])
    process = follow(laptop)
    laptop.link.silence()
    manager.log("meanwhile")
    assert read_lines(process, 3) == list_lines("meanwhile")
    manager.log("later")
    assert read_lines(process, 3) == list_lines("later")
    process.terminate()
    output, errors = process.communicate(timeout=30)
    assert (output, laptop.link.logins) == ("", 2)
    assert re.fullmatch(r"note: the log begins at \S+\n.*; reconnecting\n", errors)


@pytest.mark.parametrize("kind", ["one session", "forced command", "jump host"])
def test_heartbeat_detects_silence_on_a_restricted_host(laptop, sshd, manager, kind):
    if kind == "one session":
        sshd.configure("MaxSessions 1")
    elif kind == "forced command":
        sshd.configure(f"ForceCommand exec {sshd.dial}")
    else:
        laptop.configure("ProxyJump jump")
    process = follow(laptop)
    laptop.link.silence()
    manager.log("meanwhile")
    assert read_lines(process, 3) == list_lines("meanwhile")
    process.terminate()
    assert "no response for 20 s" in process.communicate(timeout=30)[1]
    assert_nothing_is_left(laptop)


@pytest.mark.parametrize("is_forced", [False, True], ids=["shell", "forced command"])
def test_hung_agent_is_no_lost_connection(laptop, sshd, manager, monkeypatch, is_forced):
    if is_forced:
        sshd.configure(f"ForceCommand exec {sshd.dial}")
    monkeypatch.setenv("PATH", laptop.environment["PATH"])
    monkeypatch.setattr("swarm_agent.cli.links.link.HEARTBEAT_S", 0.2)
    monkeypatch.setattr("swarm_agent.cli.links.link.SILENCE_S", 4)
    manager.held = "/"
    try:
        with pytest.raises(client.AgentUnavailable, match="Is it running"):
            client.call(f"ssh://{HOST}", "GET", "/nodes", patience_s=8)
    finally:
        client.close_links()
    assert laptop.link.logins == 1


def test_heartbeats_give_their_session_to_a_request(laptop, sshd, manager, monkeypatch):
    """A further login would ask for a second factor again."""
    monkeypatch.setenv("PATH", laptop.environment["PATH"])
    monkeypatch.setattr("swarm_agent.cli.links.link.HEARTBEAT_S", 0.2)
    sshd.configure(f"MaxSessions 2\nForceCommand exec {sshd.dial}")
    try:
        with contextlib.closing(client.ApiConnection(f"ssh://{HOST}")) as stream:
            stream.connect()
            wait_until(lambda: manager.count("/swarm") > 1)
            assert client.call(f"ssh://{HOST}", "GET", "/nodes")
    finally:
        client.close_links()
    assert laptop.link.logins == 1


def test_silent_master_of_the_user_is_replaced(laptop, own_master):
    laptop.configure(*own_master)
    subprocess.run(["ssh", "-fN", HOST], env=laptop.environment, stdin=subprocess.DEVNULL, check=True)
    laptop.link.silence()
    code, output, errors = laptop.run("logs", "web")
    assert (code, output.count("first"), laptop.link.logins) == (0, 3, 2), errors


def test_sessions_that_open_on_a_dead_link_share_the_next_login(laptop, monkeypatch):
    laptop.configure(*IMPATIENT)
    monkeypatch.setenv("PATH", laptop.environment["PATH"])
    try:
        client.call(f"ssh://{HOST}", "GET", "/nodes")
        laptop.link.silence()
        with ThreadPoolExecutor(6) as threads:
            assert all(threads.map(lambda _: client.call(f"ssh://{HOST}", "GET", "/nodes"), range(6)))
    finally:
        client.close_links()
    assert laptop.link.logins == 2


def test_wait_outlasts_an_outage_without_tripping_the_firewall(laptop, manager):
    process = deploy(laptop, manager, 600)
    laptop.link.is_offline = True
    laptop.link.cut()
    wait_until(lambda: laptop.link.logins >= 3)
    laptop.link.is_offline, polls = False, manager.count("?change=")
    wait_until(lambda: manager.count("?change=") > polls)
    os.killpg(process.pid, signal.SIGINT)
    errors = process.communicate(timeout=30)[1]
    assert (process.returncode, laptop.link.limited, manager.count("/deploy")) == (130, 0, 1)
    assert (errors.count("reconnecting"), "key" in errors) == (1, False)


def test_wait_that_cannot_reconnect_is_no_failed_release(laptop, manager):
    process = deploy(laptop, manager, 6)
    laptop.link.is_offline = True
    laptop.link.cut()
    errors = process.communicate(timeout=90)[1]
    assert (process.returncode, "was lost" in errors, "may continue" in errors) == (4, True, True)


def test_sixth_quick_command_waits_for_the_firewall(laptop):
    for _ in range(5):
        socket.create_connection(("127.0.0.1", laptop.link.port)).close()
    code, output, errors = laptop.run("logs", "web")
    assert (code, output.count("first"), laptop.link.logins, laptop.link.limited) == (0, 3, 7, 1), errors
    assert ("ufw limit ssh" in errors, "key" in errors) == (True, False)


def test_write_whose_response_is_lost_is_applied_once(laptop, manager):
    manager.lost = "/deploy"
    process = laptop.start("stack", "deploy", "--resolve-image=never", "--detach", "shop")
    wait_until(lambda: manager.lost is None)
    laptop.link.cut()
    output, errors = process.communicate(timeout=60)
    history = manager.home.backend.store.stacks.get("shop").deployments
    assert (process.returncode, manager.count("/deploy"), len(history)) == (0, 2, 1), errors
    assert "service shop_app created" in output


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_no_ssh_outlives_the_command_on_a_silent_link_through_a_jump_host(laptop, number):
    laptop.configure("ProxyJump jump")
    process = follow(laptop)
    assert len(laptop.list_ssh_processes()) >= 3
    laptop.link.silence()
    process.send_signal(number)
    process.communicate(timeout=15)
    assert_nothing_is_left(laptop)


def test_no_ssh_outlives_a_command_that_is_killed_during_the_login(laptop):
    laptop.configure("ProxyJump jump")
    laptop.link.rtt_s = 60
    process = laptop.start("logs", "web")
    wait_until(lambda: laptop.link.logins)
    process.kill()
    process.communicate(timeout=15)
    assert_nothing_is_left(laptop)


@pytest.mark.parametrize(
    ("file", "content", "cause"),
    [
        ("remote/.bashrc", "echo Welcome back", "the remote shell printed 'Welcome back'"),
        ("authorized_keys", "", "accepts your key"),
        ("known_hosts", "", "Host key verification failed"),
        ("remote/docker", "#!/bin/sh\nexit 127", "has no docker command"),
        ("remote/docker", "#!/bin/sh\necho no such socket >&2; exit 1", "no such socket. Is it running"),
    ],
)
@pytest.mark.parametrize("words", [("logs", "web"), ("deploy", "shop")], ids=" ".join)
def test_error_names_its_cause_after_one_login(laptop, file, content, cause, words):
    laptop.configure("LogLevel QUIET")
    (laptop.folder / file).write_text(content)
    code, _, errors = laptop.run(*words)
    assert (code, cause in errors, laptop.link.logins) == (2, True, 1), errors


def test_project_is_used_while_its_first_manager_is_down(laptop, manager, tmp_path):
    def run(*words):
        command = [sys.executable, "-m", "swarm_agent.cli", *words]
        done = subprocess.run(
            command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout, done.stderr

    environment = laptop.environment | dict.fromkeys(("XDG_CACHE_HOME", "DOCKER_CONFIG"), str(tmp_path))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        run("use", "--stack=shop", f"root@127.0.0.1:{closed.getsockname()[1]}", f"root@{HOST}")
        output, errors = run("stack", "deploy", "--detach", "--resolve-image=never")
    assert "service shop_app created" in output
    assert re.match(
        rf"warning: .*Connection refused\nswarm: ssh://root@{HOST} \(from swarmctl.toml\)\n", errors
    )
    output, errors = run("stack", "ps")
    assert ("shop_app" in output, errors, laptop.link.logins) == (True, "", 2)
