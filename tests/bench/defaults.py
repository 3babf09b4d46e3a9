"""``./run bench defaults``: what the same commands do to data, traffic and disks on both swarms."""

import argparse
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.bench.machine import describe_machine
from tests.bench.sections import write_section
from tests.bench.subjects import Docker, Ours
from tests.cluster import programs
from tests.cluster.network.firewalls import Ufw
from tests.cluster.network.lab import ROOT, run, until
from tests.cluster.swarm_lab import IMAGE, SHELL, swarm_lab

BEGIN = "<!-- from here on: written by ./run bench defaults -->"
ROWS, MESSAGES, LOG_MB, OUTAGE_S, PORT = 100, 20, 200, 60, 8080
MARKER = "card-4111111111111111"
IDLE = ("sleep", "9999")
CAPTURE = """import socket, sys
link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
link.bind(("eth0", 0))
print(flush=True)
while True:
    sys.stdout.buffer.write(link.recv(65536))
    sys.stdout.flush()"""


def docker(swarm, *words, via=1):
    return run(swarm.lab[via].cli, "-H", f"unix://{swarm.socket(via)}", *words)


def create(swarm, name, *words):
    fixed = "-d", "--no-resolve-image", "--stop-grace-period=0s"
    docker(swarm, "service", "create", *fixed, f"--name={name}", *words)
    swarm.wait_running(1, name, 1)
    return until(lambda: locate(swarm, name), f"the container of {name}")[0]


def on_host(swarm, number):
    return f"--constraint=node.id=={swarm.ok(number, 'GET', '/info')['Swarm']['NodeID']}"


def locate(swarm, name):
    """Return the host and the id of each running container of a service."""
    return [(swarm.lab[number], one) for number, ids in swarm.lab.containers(name).items() for one in ids]


def write_rows(host, container):
    host.docker("exec", container, "sh", "-c", f"busybox seq {ROWS} >/data/rows")


def count_rows(host, container):
    return len(host.docker("exec", container, "cat", "/data/rows", check=False).split())


def lose_database_host(swarm):
    follower = on_host(swarm, swarm.leader()).replace("==", "!=")  # an election would delay the replacement
    host, container = create(swarm, "db", follower, "--mount=source=data,target=/data", SHELL, *IDLE)
    write_rows(host, container)
    swarm.lab.cut(host.number)
    time.sleep(OUTAGE_S)
    others = [count_rows(*one) for one in locate(swarm, "db") if one[0] is not host]
    swarm.lab.mend(host.number)
    until(lambda: swarm.api(host.number, "GET", "/nodes")[0] == 200, "the host's return", 120)
    time.sleep(OUTAGE_S)
    (running,) = locate(swarm, "db")
    during = f"starts elsewhere with {others[0]} rows" if others else "waits"
    return f"{during}; has {count_rows(*running)} rows after the host's return"


def update_image_volume(swarm):
    for host in swarm.lab.hosts.values():
        container = host.docker("create", SHELL, "true").strip()
        host.docker("commit", "--change=VOLUME /data", container, f"{SHELL}-volume")
        host.docker("rm", container)
    old = create(swarm, "store", f"{SHELL}-volume", *IDLE)
    write_rows(*old)
    docker(swarm, "service", "update", "-d", "--no-resolve-image", "--env-add=RELEASE=2", "store")
    (new,) = until(lambda: [one for one in locate(swarm, "store") if one != old], "the next task", 120)
    return f"has {count_rows(*new)} rows"


def read_traffic(swarm):
    docker(swarm, "network", "create", "--driver=overlay", "app")
    create(swarm, "server", "--network=app", on_host(swarm, 2), f"{IMAGE}:1", "/task", "serve", "s", "7000")
    host, client = create(swarm, "client", "--network=app", on_host(swarm, 1), SHELL, *IDLE)

    def send(text):
        script = f"(echo {text}; sleep 0.2) | busybox nc -w 1 tasks.server 7000"
        return host.docker("exec", client, "sh", "-c", script, check=False)

    until(lambda: send("hello"), "a response over the overlay network", 60)
    with tempfile.TemporaryFile() as packets:
        with subprocess.Popen(
            [*swarm.lab[2].space.enter, sys.executable, "-c", CAPTURE], stdout=packets
        ) as tap:
            until(packets.tell, "the capture")
            responses = [send(f"{MARKER}-{number}.") for number in range(MESSAGES)]
            tap.kill()
        packets.seek(0)
        seen = packets.read()
    assert all(responses), responses
    return f"{sum(f'{MARKER}-{number}.'.encode() in seen for number in range(MESSAGES))} are readable"


def fill_log(swarm):
    script = f"busybox yes {'x' * 999} | busybox head -n {LOG_MB * 1000}; touch /done; sleep 9999"
    host, container = create(swarm, "noisy", SHELL, "sh", "-c", script)
    until(lambda: "done" in host.docker("exec", container, "busybox", "ls", "/"), "the last line", 300)
    files = (host.folder / "docker/containers" / container).glob("*.log*")
    return f"{sum(one.stat().st_size for one in files) / 1e6:.0f} MB stay on the disk"


def publish_behind_ufw(swarm):
    host, firewall = swarm.lab[3], Ufw()
    firewall.install(host)
    host.space.run("sh", "-ec", "ufw allow from 10.92.0.0/24; ufw --force enable")
    port = f"--publish=published={PORT},target=7000,mode=host"
    create(swarm, "admin", port, on_host(swarm, 3), f"{IMAGE}:1", "/task", "serve", "admin", "7000")
    time.sleep(5)
    is_open = bool(swarm.lab.greeting(3, PORT))
    host.space.run("ufw", "allow", f"{PORT}/tcp")
    until(lambda: swarm.lab.greeting(3, PORT), "a response after ufw allow", 30)
    return "is open to everyone" if is_open else "is closed until `ufw allow`"


CASES = {
    f"A task with {ROWS} rows in a named volume loses its host for {OUTAGE_S} s": lose_database_host,
    f"A task with {ROWS} rows in its image's `VOLUME` is updated": update_image_volume,
    f"{MESSAGES} messages cross an overlay network, and the link is captured": read_traffic,
    f"A task logs {LOG_MB} MB": fill_log,
    "A port is published on a host whose ufw denies incoming connections": publish_behind_ufw,
}


def measure(kind):
    with (
        tempfile.TemporaryDirectory(prefix="swarm-bench-") as folder,
        swarm_lab(Path(folder), measured=True) as lab,
    ):
        swarm = kind(lab)
        swarm.prepare()
        swarm.form()
        for case, observe in CASES.items():
            result = observe(swarm)
            print(f"{swarm.name}: {case}: {result}", flush=True)
            yield result


def render(ours, theirs):
    rows = "".join(f"| {' | '.join(row)} |\n" for row in zip(CASES, ours, theirs, strict=True))
    return f"""## Default settings

`./run bench defaults`, on {describe_machine()}.
Each swarm has three managers, and gets the same `docker` commands, without any label or setting.
Each case runs once. The lost host is not the leader, and its link is cut. The port has the mode `host`,
because Docker Swarm's routing mesh needs IPVS, which this kernel lacks.

| case | swarm-agent | Docker Swarm |
|---|---|---|
{rows}"""


def main(argv):
    argparse.ArgumentParser(prog="./run bench defaults", allow_abbrev=False).parse_args(argv)
    programs.download("ufw")
    text = render(list(measure(Ours)), list(measure(Docker)))
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
