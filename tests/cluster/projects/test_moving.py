"""A running ``docker compose`` project moves into a swarm by the commands of docs/migrating.md."""

import re
import sys

import pytest

from devtools.hosts import releases
from tests.cluster.builds.workstation import Workstation
from tests.cluster.network.lab import ROOT, side_by_side, until
from tests.cluster.projects.project_lab import prepare_host
from tests.cluster.swarm_lab import swarm_lab
from tests.cluster.swarms import wait_until_ready

pytestmark = [pytest.mark.engine, pytest.mark.part("cluster-projects")]

MANAGER, SERVER = 1, 2
SERVICES = ("db", "archive")
FILE = """\
services:
  db: &postgres
    image: images.test/postgres
    restart: always
    environment: {POSTGRES_PASSWORD: secret}
    healthcheck: {test: pg_isready -h 127.0.0.1 -U postgres, interval: 2s, retries: 100}
    volumes: ["db:/var/lib/postgresql/data"]
  archive:
    <<: *postgres
    volumes: ["./data:/var/lib/postgresql/data"]
volumes:
  db:
"""


def read_blocks():
    """Return the section's commands for the move, and those for the way back."""
    section = (ROOT / "docs/migrating.md").read_text().split("## Moving a Docker Compose project")[1]
    return re.findall(r"```sh\n(.*?)```", section.split("\n## ")[0], re.DOTALL)


class Checkout:
    """The project in a folder below /mnt, which no other host sees. The lab has no registry."""

    def __init__(self, station, folder):
        self.station, self.host, self.folder = station, station.host, folder
        self.file = self.host.folder / folder.lstrip("/") / "compose.yaml"
        self.file.parent.mkdir(parents=True)
        self.file.write_text(FILE)
        self.rows = 0

    def run(self, script, code=0):
        commands = f"""
            docker() {{
                if [ $1 = compose ]; then {releases.fetch_compose()} "${{@:2}}"; else command docker "$@"; fi
            }}
            swarmctl() {{
                case $2 in plan|deploy) set -- "$@" --resolve-image=never;; esac
                "{sys.executable}" -m swarm_agent.cli --socket {self.host.socket} "$@"
            }}
        """
        output = self.station.run("bash", "-ec", commands + script, cwd=self.folder, code=code)
        print(script, output, sep="\n")
        return output

    def add_rows(self):
        """Check that each database has one server and all rows so far, and add 50."""
        self.rows += 50
        sql = "create table if not exists t(n int); insert into t select generate_series(1, 50); "
        for service in SERVICES:
            (name,) = self.host.docker("ps", "-q", "-f", f"name={self.file.parent.name}.{service}").split()
            psql = ("exec", name, "psql", "-U", "postgres", "-qAtc")
            assert int(self.host.docker(*psql, sql + "select count(*) from t")) == self.rows

    def find_task(self, service):
        name = f"name={self.file.parent.name}_{service}"
        return self.host.docker("ps", "-q", "-f", name, "-f", "health=healthy").strip()

    def wait_for_tasks(self):
        until(lambda: all(map(self.find_task, SERVICES)), "healthy tasks", 120)

    def query(self, service, sql):
        return self.host.docker("exec", self.find_task(service), "psql", "-U", "postgres", "-qAtc", sql)

    def start_inserts(self, service, table):
        """Insert rows until the server ends. Returns the task, whose /tmp/rows has the acknowledged ones."""
        task = self.find_task(service)
        self.query(service, f"create table {table}(n serial)")
        sql = f"insert into {table} default values returning 'row ' || n \\watch 0.005"
        script = 'echo "$0" | psql -U postgres -qAt >/tmp/rows'
        self.host.docker("exec", "-d", task, "sh", "-c", script, sql)
        until(lambda: int(self.query(service, f"select count(*) from {table}")) > 20, "inserts", 60)
        return task

    def read_acknowledged(self, task):
        until(lambda: task not in self.host.docker("ps", "-q"), "the task's end", 30)
        copy = self.file.with_name("rows")
        self.host.docker("cp", f"{task}:/tmp/rows", str(copy))
        return set(re.findall(r"row (\d+)", copy.read_text()))


@pytest.fixture(scope="module")
def stations(tmp_path_factory):
    engines = {MANAGER: "20.10", SERVER: "28"}
    with swarm_lab(tmp_path_factory.mktemp("moving"), tuple(engines), engines=engines) as hosts:
        side_by_side(lambda number: prepare_host(hosts[number], has_music=False, has_sensor=False), engines)
        first = hosts[MANAGER]
        first.swarm("swarm", "init", "--advertise-addr", first.address, "--dispatcher-heartbeat=20s")
        token = first.swarm("swarm", "join-token", "-q", "manager").strip()
        hosts[SERVER].swarm("swarm", "join", "--token", token, f"{first.address}:2377")
        wait_until_ready(hosts)
        yield {number: Workstation(hosts[number]) for number in engines}


def test_project_moves_and_returns_without_losing_a_row(stations):
    move, back = read_blocks()
    server, laptop = Checkout(stations[SERVER], "/mnt/srv/shop"), Checkout(stations[MANAGER], "/mnt/me/shop")
    server.run("docker compose up --wait")
    server.add_rows()
    refusal = server.run("swarmctl stack deploy shop", code=2)
    assert all(text in refusal for text in ("shop-db-1", "shop-archive-1", "docker compose -p shop stop"))
    assert "shop-archive-1" in laptop.run("swarmctl stack deploy shop", code=2)
    assert "shop_" not in server.host.swarm("service", "ls")
    server.add_rows()
    server.run(move.replace("/srv/shop", server.folder))
    server.add_rows()
    assert "nothing has changed" in laptop.run("swarmctl stack deploy --strict shop")
    server.run(back)
    server.add_rows()
    server.run("docker compose down")


def test_laptop_finds_the_data_of_a_project_that_is_down(stations):
    server, laptop = Checkout(stations[SERVER], "/mnt/srv/blog"), Checkout(stations[MANAGER], "/mnt/me/code")
    server.run("docker compose up --wait")
    server.add_rows()
    server.run("docker compose down")
    refusal = laptop.run("swarmctl stack deploy blog", code=2)
    path, relative = re.search(r"write (\S+) in place of (\S+)\.", refusal).groups()
    laptop.file.write_text(FILE.replace(relative, path))
    laptop.run("swarmctl stack deploy blog")
    server.add_rows()
    server.run("docker compose run -d --name returned db sleep 600")
    until(lambda: "container returned" in server.run("swarmctl doctor || true"), "the finding", 60)


def test_late_compose_up_loses_no_acknowledged_row(stations):
    server = Checkout(stations[SERVER], "/mnt/srv/late")
    server.run("docker compose up --wait; docker compose down; swarmctl stack deploy late")
    # The second round starts existing containers, so the engine reports no creation.
    for table, stop in (("created", "stop"), ("started", "down")):
        tasks = {service: server.start_inserts(service, table) for service in SERVICES}
        server.run("docker compose up --wait")
        acknowledged = {service: server.read_acknowledged(task) for service, task in tasks.items()}
        until(
            lambda: server.host.swarm("stack", "ps", "--no-trunc", "late").count("compose -p late stop") == 2,
            "both replacements to wait",
            60,
        )
        server.run(f"docker compose {stop}")
        server.wait_for_tasks()
        for service, rows in acknowledged.items():
            assert len(rows) >= 20
            assert rows - set(server.query(service, f"select n from {table}").split()) == set()
    server.run("swarmctl stack rm late")


def test_advice_for_two_running_servers_keeps_the_rows(stations):
    server = Checkout(stations[SERVER], "/mnt/srv/both")
    server.run("docker compose up --wait; docker compose down; swarmctl stack deploy both")
    task = server.start_inserts("db", "t")
    server.host.kill_agent()
    server.run("docker compose up --wait db")
    server.host.start_agent()
    until(lambda: "docker rm -f both-db-1" in server.run("swarmctl doctor || true"), "the finding", 90)
    assert server.find_task("db") == task
    server.run(f"docker rm -f both-db-1; docker stop -t 600 {task}")
    rows = server.read_acknowledged(task)
    server.wait_for_tasks()
    assert rows - set(server.query("db", "select n from t").split()) == set()
