"""Commands choose one of a project's managers, and survive its loss. The real ssh reaches stand-ins."""

import contextlib
import shutil
import time

import pytest

from swarm_agent.cli import client, manager_choice, tasks, watching
from swarm_agent.cli.client import call
from swarm_agent.cli.links import link
from swarm_agent.cli.manager_choice import choose_manager
from tests.lib.loopback_sshd import write_script
from tests.lib.ssh_managers import PASSWORD, SshManager, format_response, install_ssh

pytestmark = pytest.mark.skipif(not shutil.which("ssh"), reason="needs ssh")
URLS = ["ssh://ann@a", "ssh://ann@b", "ssh://ann@c"]
STALE = format_response({"ID": "swarm"}, header="Swarm-Stale: 1 9")
WORKER = format_response({"message": "not a manager"}, 503)


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    """The link's own timeout is too long for a test, so only the choice of managers can end a silence."""
    monkeypatch.setattr(link, "HEARTBEAT_S", 0.1)
    monkeypatch.setattr(link, "SILENCE_S", 600)
    monkeypatch.setattr(manager_choice, "NEXT_S", 60)
    monkeypatch.setattr(manager_choice, "QUIET_S", 0.2)
    monkeypatch.setattr(client, "_stale", [])
    with contextlib.ExitStack() as stack:
        servers = {name: stack.enter_context(contextlib.closing(SshManager())) for name in "abc"}
        for name, server in servers.items():
            server.routes["/name"] = format_response(name)
        install_ssh(tmp_path, monkeypatch, servers)
        yield list(servers.values())
        client.close_links()


def hurry(monkeypatch):
    monkeypatch.setattr(manager_choice, "NEXT_S", 0.3)


def test_manager_with_a_leader_is_chosen_and_tried_first_afterwards(hosts, capsys):
    a, b, _ = hosts
    a.routes["/swarm"], b.routes["/swarm"] = WORKER, STALE
    assert choose_manager(URLS) == URLS[2]
    assert (
        capsys.readouterr().err == "warning: ssh://ann@a: not a manager\nwarning: ssh://ann@b has no leader\n"
    )
    assert (choose_manager(URLS), capsys.readouterr().err) == (URLS[2], "")
    assert choose_manager(URLS[:2]) == URLS[1]


def test_no_reachable_manager_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    with pytest.raises(client.Failed, match="none of the project's 2 managers"):
        choose_manager([f"{tmp_path}/a.sock", f"{tmp_path}/b.sock"])


def test_silent_host_does_not_delay_the_next(hosts, monkeypatch, capsys):
    hurry(monkeypatch)
    hosts[0].link.cut_power()
    assert choose_manager(URLS[:2]) == URLS[1]
    assert capsys.readouterr().err == "warning: ssh://ann@a does not respond\n"
    assert client.get_link(URLS[0]) is None, "its login has been ended"


def test_password_prompt_is_the_only_one(hosts, tmp_path, monkeypatch):
    hurry(monkeypatch)
    write_script(tmp_path / "ask", f"echo asked >>{tmp_path}/prompts; sleep 1; echo {PASSWORD}")
    monkeypatch.setenv("SSH_ASKPASS", str(tmp_path / "ask"))
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "force")
    assert call(choose_manager(["ssh://typist@a", "ssh://typist@b"]), "GET", "/name")
    assert (tmp_path / "prompts").read_text() == "asked\n"


def test_read_and_later_writes_continue_after_a_power_cut(hosts, monkeypatch, capsys):
    a, b, _ = hosts
    path = choose_manager(URLS[:2])
    hurry(monkeypatch)
    a.fatal = "/name"
    assert call(path, "GET", "/name") == "b"
    call(path, "POST", "/change")
    assert ("POST /change" in a.requests, b.requests.count("POST /change")) == (False, 1)
    assert (
        capsys.readouterr().err == "warning: ssh://ann@a does not respond; continuing through ssh://ann@b\n"
    )
    assert choose_manager(URLS[:2]) == URLS[1]


def test_write_with_an_unknown_result_is_not_sent_again(hosts, monkeypatch):
    monkeypatch.setattr(link, "SILENCE_S", 1.5)
    path = choose_manager(URLS)
    hurry(monkeypatch)
    with pytest.raises(client.ConnectionLost, match=r"(?s)ssh://ann@a was lost.*may have arrived"):
        call(path, "POST", "/fatal")
    assert [host.requests.count("POST /fatal") for host in hosts] == [1, 0, 0]
    assert call(path, "GET", "/name") != "a"


def test_followed_log_continues_after_a_power_cut(hosts, monkeypatch):
    a, b, _ = hosts
    a.routes["/logs"] = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\na\n\r\n"
    b.routes["/logs"] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nb\n"
    options = {"follow": 1, "tail": "all"}
    lines = tasks.read_log(choose_manager(URLS[:2]), "/logs", options, lambda log, _: tasks.split_lines(log))
    assert next(lines) == (1, b"a\n")
    hurry(monkeypatch)
    a.link.cut_power()
    assert list(lines) == [(1, b"b\n")]


def test_slow_link_is_kept_while_no_other_manager_responds(hosts, monkeypatch):
    a, b, _ = hosts
    path = choose_manager(URLS[:2])
    hurry(monkeypatch)
    b.link.cut_power()
    a.link.rtt_s = 1.5
    assert call(path, "GET", "/name") == "a"
    assert (a.link.logins, a.requests.count("GET /name")) == (1, 1)


def test_busy_agent_is_no_silent_host(hosts, monkeypatch):
    a, b, _ = hosts
    path = choose_manager(URLS[:2])
    monkeypatch.setattr(manager_choice, "NEXT_S", 30)
    a.routes["/name"] = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n"
    with contextlib.closing(client.ApiConnection(path)) as connection:
        connection.is_repeatable = True
        with client.open_response(connection, path, "/name"):
            time.sleep(3 * manager_choice.QUIET_S)
    assert (client.get_manager(path), b.link.logins) == (URLS[0], 0)


def test_demoted_manager_is_replaced_only_by_one_of_its_swarm(hosts):
    a, b, _ = hosts
    path = choose_manager(URLS)
    a.routes["/swarm"] = a.routes["/name"] = WORKER
    b.routes["/swarm"] = format_response({"ID": "another"})
    assert call(path, "GET", "/name") == "c"


def test_wait_leaves_a_manager_that_is_cut_off_from_the_leader(hosts, monkeypatch):
    monkeypatch.setattr(manager_choice, "AGAIN_S", 0)
    monkeypatch.setattr(watching, "EVERY_S", 0.05)
    path = choose_manager(URLS)
    hosts[0].routes["/swarm"] = hosts[0].routes["/name"] = STALE
    assert watching.poll(lambda: call(path, "GET", "/name"), 60) == "b"


def test_write_in_progress_outlasts_a_change_of_the_manager(hosts):
    a, _, _ = hosts
    path = choose_manager(URLS)
    with contextlib.closing(client.ApiConnection(path)) as connection:
        connection.request("POST", "/name")
        a.routes["/swarm"] = WORKER
        assert client.fail_over(path, URLS[0])
        assert connection.getresponse().read() == b'"a"'
