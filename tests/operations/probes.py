"""Reads processes, rows, resources and backups without asking an agent."""

import contextlib
import datetime
import json
import os
import re
import shlex
from typing import NamedTuple

from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import Failure, run

POSTGRES_IMAGE = f"{REGISTRY}/postgres:15"
_COMMANDS = {
    b"python3\0notes.py\0serve\0": "web",
    b"python3\0notes.py\0work\0": "worker",
    b"postgres\0-h\0*\0-c\0jit=off\0": "db",
}
_STATUS_COMMAND = re.compile(rb"/server\0web\0(\w+)\0\d+\0")
_CONTROL_FILE = "var/lib/postgresql/data/global/pg_control"
_ROWS = "select substr(text, 5) from notes where text like 'row %'"
_START_BACKUP = f"""
mkdir -p /tmp/data /var/run/postgresql; cd /tmp/data; tar -x; chown -R postgres . /var/run/postgresql
busybox chmod 700 .
setpriv --reuid=postgres --regid=postgres --clear-groups postgres -D . -h '' >&2 &
for _ in $(busybox seq 600); do pg_isready -q -U postgres && break; kill -0 $!; sleep 0.2; done
psql -U postgres -Atc {shlex.quote(_ROWS)}
"""
_MEASURE = """
pids=$(systemctl show --value -p MainPID swarm-agent swarm-agent-net swarm-agent-proxy | grep '^[1-9]')
kib=$(for p in $pids; do cat /proc/$p/status; done | awk '/^RssAnon/ {sum += $2} END {print sum}')
echo memory_mib $((kib / 1024))
echo open_files $(for p in $pids; do ls /proc/$p/fd; done | wc -l)
echo containers $(ls /var/lib/docker/containers | wc -l)
echo rules $(nft -a list ruleset 2>/dev/null | grep -c '# handle')
echo mounts $(wc -l </proc/1/mounts)
echo state_mib $(df -m --output=used /var/lib/swarm-agent | tail -1)
echo engine_mib $(df -m --output=used /var/lib/docker | tail -1)
echo pool_mib $(df -m --output=used /var/lib/swarm-volumes | tail -1)
"""


class Process(NamedTuple):
    host: int
    pid: int  # in the host's namespace
    service: str
    title: str = ""  # of a web server, or the version of a status page; both have a token
    token: str = ""


class Snapshot(NamedTuple):
    id: str
    at: float


def _read_process(number, folder):
    command = (folder / "cmdline").read_bytes()
    if found := _STATUS_COMMAND.fullmatch(command):
        token = (folder / "root/run/secrets/status-token").read_text()
        return Process(number, int(folder.name), "status", found[1].decode(), token)
    service = _COMMANDS.get(command)
    if service == "db":
        # A new backend has the server's command line for a moment.
        return Process(number, int(folder.name), service) if _is_init(folder) else None
    if service == "web":
        title, token = (folder / "root" / path for path in ("app/title.txt", "run/secrets/token"))
        text = title.read_text().strip() if title.exists() else ""
        return Process(number, int(folder.name), service, text, token.read_text().strip())
    return service and Process(number, int(folder.name), service)


def _is_init(folder):
    return re.search(r"^NSpid:.*\s1$", (folder / "status").read_text(), re.MULTILINE)


def _parse_snapshot(listed):
    """The swarm states the start of a backup as its time. restic's own time follows the dump."""
    tags = dict(tag.partition("=")[::2] for tag in listed["tags"])
    uploaded = datetime.datetime.fromisoformat(listed["time"]).timestamp()
    return Snapshot(listed["id"], int(tags.get("started", 0)) / 1e9 or uploaded)


class Probes:
    def __init__(self, machines, laptop, repository):
        self._machines, self._laptop, self._repository = machines, laptop, repository

    def list_processes(self, numbers, service=None):
        found = []
        for number in numbers:
            with contextlib.suppress(OSError, Failure):  # the host is off
                for folder in (self._machines.find_root(number) / "proc").glob("[0-9]*"):
                    with contextlib.suppress(OSError):
                        found.append(_read_process(number, folder))
        return sorted(one for one in found if one and service in (None, one.service))

    def find_database(self, numbers):
        found = self.list_processes(numbers, "db")
        if len(found) != 1:
            raise Failure(f"{len(found)} databases run")
        return found[0]

    def read_database_id(self, database):
        """Return the system identifier, or "" if it cannot be read. Only ``initdb`` makes a new one."""
        with contextlib.suppress(OSError, Failure):
            path = self._machines.find_root(database.host) / f"proc/{database.pid}/root" / _CONTROL_FILE
            with path.open("rb") as file:
                return file.read(8).hex()
        return ""

    def _find_upload(self, worker):
        return self._machines.find_root(worker.host) / f"proc/{worker.pid}/root/uploads/upload"

    def write_upload(self, numbers, text):
        found = self.list_processes(numbers, "worker")
        if len(found) != 1:
            raise Failure(f"{len(found)} workers run")
        with self._find_upload(found[0]).open("w") as file:
            print(text, end="", file=file, flush=True)
            os.fsync(file)

    def read_upload(self, worker):
        """Return "" if the worker's volume lacks it."""
        with contextlib.suppress(FileNotFoundError):
            return self._find_upload(worker).read_text()
        return ""

    def query(self, numbers, statement):
        database = self.find_database(numbers)
        psql = f"/usr/lib/postgresql/15/bin/psql -U postgres -Atc {shlex.quote(statement)}"
        return self._machines.run(database.host, f"nsenter -t {database.pid} -m -r -w {psql}").splitlines()

    def read_rows(self, numbers):
        return list(map(int, self.query(numbers, _ROWS)))

    def read_file(self, number, path):
        return self._machines.run(number, f"cat {path}")

    def has_engine_restarted(self, number):
        """Since the host's boot, whose id a container keeps."""
        boot = "$(systemctl show --value -p UserspaceTimestamp)"
        journal = self._machines.run(number, f'journalctl -S "{boot}" -u docker -o cat')
        return journal.count("Daemon has completed initialization") > 1

    def measure(self, number):
        lines = self._machines.run(number, _MEASURE).splitlines()
        return {name: int(value) for name, value in map(str.split, lines)}

    # The bucket is read with the laptop's files, as after the loss of the swarm.

    def _run_restic(self, name, password_file, command):
        variables = {
            "PATH": os.environ["PATH"],
            "DOCKER_HOST": f"unix://{self._machines.hosts.engine.socket}",
            "AWS_ACCESS_KEY_ID": "YOUR_KEY",
            "AWS_SECRET_ACCESS_KEY": "YOUR_SECRET",
            "RESTIC_REPOSITORY": f"{self._repository}/{name}",
            "RESTIC_PASSWORD_FILE": str(self._laptop.project / password_file),
        }
        script = f"restic --no-cache --no-lock {command}"
        return run(["bash", "-o", "pipefail", "-c", script], env=variables, timeout=180).stdout

    def find_newest_backup(self, name="notes_data", password_file="volumes.password"):
        """Raises Failure if there is none, or the password is wrong."""
        tag = "--tag swarm-agent" * (name == "_swarm")
        listed = json.loads(self._run_restic(name, password_file, f"snapshots --json {tag}"))
        if not listed:
            raise Failure(f"the repository {name} has no backup")
        return max(map(_parse_snapshot, listed), key=lambda one: one.at)

    def find_newest_state(self):
        return self.find_newest_backup("_swarm", "state.password")

    def read_state_backup(self, snapshot):
        """Read all of its data. Only the loss of all hosts shows that a swarm starts from it."""
        self._run_restic("_swarm", "state.password", f"dump {snapshot.id} / >/dev/null")

    def read_backed_up_rows(self, snapshot):
        """Start PostgreSQL from a backup, on the machine's engine."""
        options = "--rm -i --network=none --pull=never --log-driver=none --entrypoint=sh"
        container = f"docker run {options} {POSTGRES_IMAGE} -ec {shlex.quote(_START_BACKUP)}"
        output = self._run_restic("notes_data", "volumes.password", f"dump {snapshot.id} /dump | {container}")
        return list(map(int, output.split()))
