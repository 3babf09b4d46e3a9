"""``./run bench https``: the reverse proxy beside Traefik, on one host and over the same tasks."""

import argparse
import contextlib
import json
import os
import platform
import re
import statistics
import sys
import tempfile
from functools import partial
from pathlib import Path

from devtools.hosts.images.tutorial import TRAEFIK
from swarm_agent.https.proxy.configuration import DROPPING, SOCKET
from tests.bench.machine import describe_engine
from tests.bench.sections import write_section
from tests.bench.subjects import cpu_seconds, pss_mb
from tests.cluster import programs
from tests.cluster.https.proxy_lab import DIRECTORY, build_create_command, run_proxies
from tests.cluster.network.lab import ROOT, run, until
from tests.cluster.swarm_lab import swarm_lab
from tests.cluster.swarms import join_managers

BEGIN = "<!-- from here on: written by ./run bench https -->"
HOST = "bench.internal"
PORTS = {"HAProxy": 443, "Traefik": 8443}
CONNECTIONS = 32
METHODS = ("GET", "POST")
TARGET_RATE, TARGET_EFFICIENCY = 1.6, 2.0  # times Traefik's requests per second, and per CPU second
POST_SCRIPT = 'wrk.method, wrk.body = "POST", string.rep("x", 200)\n'


@contextlib.contextmanager
def run_traefik(host, folder):
    """Start Traefik with HAProxy's certificate and servers, and yield its process id."""
    program = programs.download_traefik()

    def list_servers():
        return re.findall(r"server \w+ (\S+:8000)", host.space.run("cat", f"{DIRECTORY}/haproxy.cfg"))

    until(lambda: len(list_servers()) == 3, "three tasks in HAProxy's configuration file", 60)
    servers = list_servers()
    pem = f"{DIRECTORY}/certificates/{HOST}"
    routes = {
        "http": {
            "routers": {"web": {"rule": f"Host(`{HOST}`)", "service": "web", "tls": {}}},
            "services": {"web": {"loadBalancer": {"servers": [{"url": f"http://{one}"} for one in servers]}}},
        },
        "tls": {"certificates": [{"certFile": pem, "keyFile": pem}]},
    }
    (folder / "routes.yml").write_text(json.dumps(routes))
    process = host.spawn(
        str(program),
        f"--entrypoints.https.address=:{PORTS['Traefik']}",
        f"--providers.file.filename={folder}/routes.yml",
        "--global.checknewversion=false",
        log="traefik.log",
        start_new_session=True,  # as HAProxy: the kernel may share the CPU between sessions
    )
    try:
        yield process.pid
    finally:
        process.kill()
        process.wait()


def list_haproxy_pids(host):
    return [
        int(pid)
        for pid in run("pgrep", "-x", "haproxy", "--nslist", "net", "--ns", str(host.agent.pid)).split()
    ]


def measure(client, port, pids, *options):
    """Return requests per second, and microseconds of the proxy's CPU time for each."""
    wrk = programs.build_command("wrk", "usr/bin/wrk")
    before = cpu_seconds(pids)
    report = client(*wrk, "-t1", f"-c{CONNECTIONS}", "--timeout=10", *options, f"https://{HOST}:{port}/")
    assert "Non-2xx" not in report, report
    assert "Socket errors" not in report, report
    requests = int(re.search(r"(\d+) requests in", report)[1])
    return float(re.search(r"Requests/sec: +(\S+)", report)[1]), 1e6 * (cpu_seconds(pids) - before) / requests


def mark_as_dropping(host):
    """Make the only route repeat its safe requests, as after a dropped one."""
    script = "import socket, sys; s = socket.socket(socket.AF_UNIX); s.connect(sys.argv[1]); "
    script += "s.sendall(sys.argv[2].encode()); assert s.recv(99) == b'\\n'"
    host.space.run(
        sys.executable, "-c", script, f"{DIRECTORY}/{SOCKET}", f"add map {DIRECTORY}/{DROPPING} b0 -\n"
    )


def compare(lab, folder, runs, seconds):
    """Return the rounds, each by method and proxy, and the memory of each proxy."""
    proxy = lab[1]
    (folder / "hosts").write_text(f"{proxy.address} {HOST}\n")
    (folder / "post.lua").write_text(POST_SCRIPT)
    options = {"GET": [f"-d{seconds}"], "POST": [f"-d{seconds}", f"--script={folder}/post.lua"]}
    script = f'mount --bind {folder}/hosts /etc/hosts && exec "$@"'  # wrk takes the TLS name from the URL
    client = partial(lab.client.run, "unshare", "--mount", "sh", "-c", script, "sh")

    def wait_for_all_tasks(port):
        command = "curl", "-fsk", "--noproxy", "*", f"https://{HOST}:{port}/[1-3]"
        until(
            lambda: len(set(client(*command, check=False).splitlines())) == 3, f"three tasks at {port}", 120
        )

    proxy.swarm(*build_create_command("web", HOST, "--mode=global", delay_ms=0))
    wait_for_all_tasks(PORTS["HAProxy"])
    with run_traefik(proxy, folder) as traefik:
        wait_for_all_tasks(PORTS["Traefik"])
        pids = {"HAProxy": list_haproxy_pids(proxy), "Traefik": [traefik]}
        rounds = [
            {(m, n): measure(client, PORTS[n], pids[n], *options[m]) for m in options for n in PORTS}
            for _ in range(runs)
        ]
        mark_as_dropping(proxy)
        for one in rounds:
            one["GET, repeatable", "HAProxy"] = measure(client, 443, pids["HAProxy"], *options["GET"])
        return rounds, {name: pss_mb(pids[name]) for name in PORTS}


def main(argv):
    parser = argparse.ArgumentParser(prog="./run bench https", allow_abbrev=False)
    parser.add_argument("--runs", type=int, default=5, help="rounds for each proxy and method (default 5)")
    parser.add_argument("--seconds", type=int, default=8, help="of each round (default 8)")
    arguments = parser.parse_args(argv)
    if min(arguments.runs, arguments.seconds) < 1:
        parser.error("--runs and --seconds must be at least 1")
    if os.geteuid():
        sys.exit("./run bench https needs root: it makes hosts and engines")
    programs.download("haproxy", "wrk")
    with (
        tempfile.TemporaryDirectory(prefix="swarm-bench-") as name,
        swarm_lab(Path(name), measured=True) as lab,
    ):
        join_managers(lab)
        with run_proxies(lab, Path(name), [1]):
            rounds, memory = compare(lab, Path(name), arguments.runs, arguments.seconds)
    rates, costs, rows = {}, {}, []
    for method, proxy in rounds[0]:
        each, cpu = zip(*(one[method, proxy] for one in rounds), strict=True)
        rates[method, proxy], costs[method, proxy] = statistics.median(each), statistics.median(cpu)
        spread = f"{rates[method, proxy]:,.0f} ({min(each):,.0f} to {max(each):,.0f})"
        rows.append(f"| {method} | {proxy} | {spread} | {costs[method, proxy]:.0f} | {memory[proxy]:.0f} |\n")
    ratios = {method: rates[method, "HAProxy"] / rates[method, "Traefik"] for method in METHODS}
    efficiency = {method: costs[method, "Traefik"] / costs[method, "HAProxy"] for method in METHODS}
    text = f"""## HTTPS

`./run bench https`, on {os.cpu_count()} shared cores at a load average of {os.getloadavg()[1]:.0f}:
Linux {platform.release()}, {describe_engine()}, Debian 12's HAProxy, Traefik {TRAEFIK[0].split("-")[1]}.
Both run on one host, with the same certificate and three tasks on three hosts. wrk keeps
{CONNECTIONS} HTTP/1.1 connections busy, on the same cores. A POST has 200 bytes.
Median of {arguments.runs} alternating rounds of {arguments.seconds} s.
The last row is a route that [may repeat a GET](https.md#requests-without-a-response).

| method | proxy | requests per second | its CPU per request, µs | PSS after the load, MB |
|---|---|---|---|---|
{"".join(rows)}"""
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
    is_slow = min(ratios.values()) < TARGET_RATE or min(efficiency.values()) < TARGET_EFFICIENCY
    if is_slow or memory["HAProxy"] >= memory["Traefik"]:
        sys.exit(
            f"the targets are {TARGET_RATE:g} times Traefik's rate, {TARGET_EFFICIENCY:g} times its requests "
            "per CPU second, and less memory"
        )
