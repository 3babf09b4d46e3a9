"""What docs/getting-started.md assumes: bare servers, a laptop, DNS, a CA, a bucket and an ntfy server.

The servers have ufw with ``ufw limit ssh``, and the laptop reaches their sshd only through slow links.
Run this module to download what that needs.
"""

import contextlib
import ipaddress
import json
import re
import shutil
import subprocess
import time
from dataclasses import dataclass, field

from devtools.hosts import engine, image, mirror, registry, releases
from devtools.hosts.controller import Terminal, snapshot_repository
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.images import notes, tutorial
from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import Failure
from tests.lib.pebble import Pebble, QuietServer, find_free_port
from tests.lib.slow_link import SlowLink

SERVERS = (1, 2, 3, 4)  # the last one replaces the first
DOMAIN = "notes.example.com"
READING_S = 10  # between two blocks of commands, each of which is pasted at once
UNTIL_S = 300  # after which the reader ends a loop
_STATEMENT = re.compile(r".*<<END\n(?:.*\n)*?END$|.+", re.MULTILINE)
_ENABLE_UFW = """
apt-get update
DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends ufw
rm -r /var/lib/apt/lists/*
ufw limit ssh
ufw --force enable
"""
# A container has no udev, and a pool needs a loop device.
_ADD_LOOP_DEVICES = """
cd /dev
[ -e loop-control ] || mknod loop-control c 10 237
for n in $(seq 0 127); do [ -e loop$n ] || mknod loop$n b 7 $n; done
"""
_DIAGNOSE = (
    "exec 2>&1; for words in 'ps notes' 'volume ls' doctor; do timeout 15 swarmctl $words; done; "
    "journalctl --no-pager -n 80 -u 'swarm-*'"
)


@dataclass
class World:
    hosts: HostSet
    terminal: Terminal
    pebble: Pebble
    replacements: dict  # the lab's values, by the page's examples
    messages: list  # that the ntfy server has received
    links: dict  # by the server's number
    logins: list = field(default_factory=list)  # each statement so far, with its number of logins

    def run(self, commands):
        """Return all that a block of the page's commands prints."""
        if self._count_logins():
            time.sleep(READING_S)
        for example, actual in self.replacements.items():
            commands = commands.replace(example, actual)
        return "".join(map(self._run_statement, _STATEMENT.findall(commands)))

    def _run_statement(self, statement):
        before, start = self._count_logins(), time.monotonic()
        limit = {"timeout": UNTIL_S} if statement.startswith("until ") else {}
        output = self.terminal.run(f"exec 2>&1\n{statement}", **limit)
        logins = self._count_logins() - before
        self.logins.append((statement, logins))
        print(f"$ {statement}\n{output}[logins: {logins}, {time.monotonic() - start:.1f} s]", flush=True)
        return output

    def _count_logins(self):
        return sum(link.logins for link in self.links.values())

    def inspect(self, number, command):
        """Run a command on a server without a login, which ufw would count against the reader."""
        return self.hosts.engine.docker("exec", self.hosts.name(number), *command, check=False)

    def print_diagnoses(self):
        for number in SERVERS:
            with contextlib.suppress(Failure):
                print(f"server-{number}:\n{self.inspect(number, ['sh', '-c', _DIAGNOSE])}", flush=True)

    def point_domain(self, *numbers):
        addresses = list(map(self.hosts.address, numbers))
        self.pebble.set_addresses(DOMAIN, *addresses)
        home = self.terminal.home
        options = f"resolve {DOMAIN}:443:{','.join(addresses)}\ncacert {home}/root.pem\n"
        (home / ".curlrc").write_text(options + "noproxy *\nfail\nsilent\nshow-error\nmax-time 30\n")


def _set_up_servers(hosts, name_server):
    hosts.up(SERVERS, kinds=dict.fromkeys(SERVERS, image.Kind(bare=True)))
    mirror.serve(hosts, dict.fromkeys(SERVERS, "bookworm"))
    registry.fill(hosts.registry_address, hosts.ca, notes.build())
    for number in SERVERS:
        hosts.ssh(number, f"echo nameserver {name_server} >/etc/resolv.conf")
        hosts.engine.docker("exec", hosts.name(number), "sh", "-ec", _ENABLE_UFW + _ADD_LOOP_DEVICES)


def _name_servers(hosts, links):
    """Lead the page's names through the links."""
    config = hosts.directory / "ssh/config"
    for number, link in links.items():
        alias = f"Host server-{number}.example.com\n  HostKeyAlias {hosts.address(number)}\n"
        alias += f"  HostName 127.0.0.1\n  Port {link.port}\n"
        config.write_text(alias + config.read_text())
    config.write_text(config.read_text().replace(f"{hosts.prefix}-*", f"{hosts.prefix}-* *.example.com"))


def build_lab_variables(hosts, acme_directory, acme_ca_cert):
    """Return the inventory variables that lead to the lab's CA, registry and SSH keys."""
    return {
        "swarm_acme_directory": acme_directory,
        "swarm_acme_ca_cert": acme_ca_cert,
        "swarm_engine_registries": [{"name": REGISTRY, "ca": str(hosts.ca)}],
        "ansible_ssh_common_args": f"-F {hosts.directory}/ssh/config",  # also for sftp
    }


def open_terminal(home, hosts):
    """Return the laptop's shell. It builds on the machine's engine, which gets the base image beforehand."""
    (home / "base.tar").write_bytes(notes.build()[1].archive(f"{REGISTRY}/python:3.15-slim"))
    terminal = Terminal(home)
    terminal.run(f"""
        export IMAGE_PREFIX={REGISTRY}/ PATH={hosts.directory}/bin:$PATH
        export ANSIBLE_SSH_CONTROL_PATH_DIR=/run/{hosts.prefix}-ssh
        docker context create laptop --docker host=unix://{hosts.engine.socket}
        docker context use laptop
        docker load -i base.tar""")
    return terminal


def prepare_installation(home):
    """Provide what the page's installation assumes: the repository, and pipx with its folder on the path."""
    snapshot_repository(home / "origin")
    Terminal(home).run("""
        export REPO=file://$HOME/origin PATH=~/.local/bin:$PATH
        python3 -m venv pipx
        pipx/bin/pip install pipx
        mkdir -p .local/bin
        ln -s ~/pipx/bin/pipx .local/bin""")


def _set_up_laptop(home, hosts, pebble):
    prepare_installation(home)
    (home / "root.pem").write_text(pebble.fetch_root())
    (home / "lab.json").write_text(json.dumps(build_lab_variables(hosts, pebble.directory, pebble.ca_cert)))
    return open_terminal(home, hosts)


@contextlib.contextmanager
def serve_bucket(folder, address, port=0):
    (folder / "backups").mkdir(parents=True, exist_ok=True)
    listener = f"{address}:{port or find_free_port(address)}"
    options = ["--quiet", "--no-cleanup", f"--addr={listener}", "--auth-key=YOUR_KEY,YOUR_SECRET"]
    options.append(f"--log-file={folder}.log")  # it logs harmless errors when restic deletes files
    with subprocess.Popen([releases.fetch_rclone(), "serve", "s3", *options, folder]) as server:
        try:
            yield f"http://{listener}"
        finally:
            server.kill()


@contextlib.contextmanager
def create_world(folder):
    subnet = ipaddress.IPv4Network(TEST_SUBNET)
    hosts = HostSet(
        engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX, hostname_prefix="server"
    )
    gateway, messages = str(subnet[1]), []

    def receive(request):
        messages.append(request.rfile.read(int(request.headers["Content-Length"])).decode())
        return 200, {}, b"{}"

    with contextlib.ExitStack() as stack:
        hosts.down()
        stack.callback(hosts.down)
        stack.callback(shutil.rmtree, f"/run/{hosts.prefix}-ssh", ignore_errors=True)
        _set_up_servers(hosts, gateway)
        links = {
            n: stack.enter_context(contextlib.closing(SlowLink((hosts.address(n), 22)))) for n in SERVERS
        }
        for link in links.values():
            link.up, link.down = links[1].up, links[1].down  # the laptop has one line
        _name_servers(hosts, links)
        pebble = stack.enter_context(Pebble(folder, gateway, dns_port=53))
        ntfy = stack.enter_context(QuietServer((gateway, 0), receive))
        replacements = {
            "https://s3.example.com": stack.enter_context(serve_bucket(folder / "s3", gateway)),
            "ntfys://ntfy.example.com": f"ntfy://{gateway}:{ntfy.server_port}",
            "pool_size: 4G": "pool_size: 1G",  # all pools share this machine's disk
        }
        terminal = _set_up_laptop(folder / "home", hosts, pebble)
        world = World(hosts, terminal, pebble, replacements, messages, links)
        world.point_domain(1)
        try:
            yield world
        except Exception:
            world.print_diagnoses()
            raise


if __name__ == "__main__":
    mirror.fetch("bookworm")
    notes.build()
    tutorial.build()
    releases.fetch_rclone()
