"""Proxy hosts, routed services and their clients, for a swarm in the lab."""

import collections
import contextlib
import os
import signal
import subprocess
import sys
import tarfile
from pathlib import Path

from tests.cluster.https.haproxy import build_command
from tests.cluster.network.lab import run, until
from tests.cluster.programs import require

HERE = Path(__file__).parent
DIRECTORY = "/run/swarm-agent-proxy"
WEB = "swarm-test-web:1"


def build_web_image(folder):
    """Return an archive for ``docker import``."""
    run("gcc", "-O2", "-Wall", "-Werror", "-static", "-pthread", "-o", f"{folder}/web", f"{HERE}/web.c")
    with tarfile.open(folder / "web.tar", "w") as archive:
        archive.add(folder / "web", "web")
    return folder / "web.tar"


@contextlib.contextmanager
def run_proxies(lab, folder, numbers):
    """Do what the role does on these hosts, and give all hosts the image ``WEB``."""
    image = build_web_image(folder)
    with contextlib.ExitStack() as stack:
        for host in lab.hosts.values():
            host.docker("import", str(image), WEB)
        for number in numbers:
            unit = lab[number].spawn(*build_command(DIRECTORY), log="haproxy.log", start_new_session=True)
            stack.callback(unit.wait)
            stack.callback(os.killpg, unit.pid, signal.SIGKILL)
            lab[1].swarm("node", "update", "--label-add", "swarm-agent.proxy=true", lab.node_id(number))
        yield


def build_password_file(password):
    """Return an htpasswd line for the user ann."""
    return "ann:" + run("openssl", "passwd", "-apr1", password).strip()


def build_create_command(name, host, *options, delay_ms=20, **labels):
    labels = (f"--label=swarm-agent.http.{k}={v}" for k, v in {"hosts": host, "port": 8000, **labels}.items())
    words = f"service create -d --no-resolve-image --name {name}".split()
    return [*words, *labels, *options, WEB, "/web", "8000", str(delay_ms)]


class HttpsLoad:
    """Clients that verify the certificate: curl with each protocol for each address, and websockets.

    curl repeats a request if a reused connection was closed, so a second connection counts as a failure.
    """

    def __init__(self, enter, folder, host, ca_file, addresses):
        self._processes, self._logs, self._folder = [], {}, folder
        write_out = "%{stderr}%{exitcode} %{http_code} %{http_version} %{num_connects} %{errormsg}\n"
        for address in addresses:
            for protocol in ("1.1", "2"):
                options = f"-s --http{protocol} --rate 20/s -d x --max-time 90 --cacert {ca_file}".split()
                target = "--resolve", f"{host}:443:{address}", f"https://{host}/[1-99999999]"
                log = self._logs[address, protocol] = folder / f"{host}-{address}-{protocol}.log"
                self._start([*enter, "curl", "--noproxy", "*", *options, "-w", write_out, *target], log)
        self._events = folder / f"{host}-websockets.log"
        path = f"PYTHONPATH={require('websockets')}/usr/lib/python3/dist-packages"
        script = HERE / "websocket_client.py"
        self._start(
            [*enter, "env", path, sys.executable, script, host, ca_file, *addresses], self._events, True
        )
        self._sockets = 3 * len(addresses)

    def _start(self, command, log, with_output=False):
        with log.open("w") as file:
            output = file if with_output else subprocess.DEVNULL
            self._processes.append(subprocess.Popen(command, stdout=output, stderr=file))

    def close(self):
        for process in self._processes:
            process.kill()
            process.wait()

    def _read_results(self):
        return {key: log.read_text().split("\n")[:-1] for key, log in self._logs.items()}

    def list_events(self, kind):
        """Return the task and the time of each websocket that has opened, or closed."""
        lines = map(str.split, self._events.read_text().split("\n")[:-1])
        return [(words[1], float(words[2])) for words in lines if words[:1] == [kind]]

    def check(self):
        """Wait until every client has had further responses; fail if any request so far has failed."""
        before = self._read_results()

        def has_progressed():
            assert all(one.poll() is None for one in self._processes), self._events.read_text()
            connected = len(self.list_events("opened")) - len(self.list_events("closed"))
            results = self._read_results().items()
            return connected == self._sockets and all(len(now) > len(before[key]) + 5 for key, now in results)

        until(has_progressed, "responses for all clients", 120)
        for (address, protocol), lines in (results := self._read_results()).items():
            version = lines[0].split()[2] if protocol == "2" else protocol  # older releases prefer HTTP/1.1
            expected = {f"0 200 {version} 1 ": 1, f"0 200 {version} 0 ": len(lines) - 1}
            assert collections.Counter(lines) == expected, address
        print(
            f"{sum(map(len, results.values()))} requests, {len(self.list_events('closed'))} websockets closed"
        )
