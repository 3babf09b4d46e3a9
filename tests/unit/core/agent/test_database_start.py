"""When a database without a health check counts as ready."""

import asyncio
import os
import socket

import pytest

from swarm_agent.core.agent.containers.listeners import ContainerActivity, ListeningSocket, read_activity
from swarm_agent.core.agent.tasks import database_start
from swarm_agent.core.agent.tasks.database_start import DatabaseStart, find_unchecked, is_serving
from swarm_agent.core.agent.tasks.health_verdict import StartTimeout
from swarm_agent.core.objects.databases.catalogue import PRODUCTS
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount

SCRIPT = ("bash", "/usr/local/bin/docker-entrypoint.sh", "server")
SERVER = ("server",)
SOCKET = ListeningSocket("/run/server.sock")
X_PLUGIN = (ListeningSocket("33060", "::"), ListeningSocket("/var/run/mysqld/mysqlx.sock"))


@pytest.mark.parametrize(
    ("product", "command", "listeners", "is_ready"),
    [
        ("postgresql", SERVER, (), False),
        ("postgresql", SCRIPT, (SOCKET,), False),
        ("postgresql", ("/bin/sh", "-e", "/entrypoint.sh"), (SOCKET,), False),
        ("mongodb", SCRIPT, (ListeningSocket("27017", "127.0.0.1"), SOCKET), False),
        (
            "clickhouse",
            SCRIPT,
            (ListeningSocket("9000", "::ffff:127.0.0.1"), ListeningSocket("8123", "::1")),
            False,
        ),
        ("influxdb", SCRIPT, (ListeningSocket("9999", "::"),), False),
        ("mysql", SERVER, X_PLUGIN, False),
        ("mysql", SERVER, (*X_PLUGIN, SOCKET), True),
        ("postgresql", SCRIPT, (ListeningSocket("6543", "10.0.1.5"),), True),
        ("mongodb", SERVER, (ListeningSocket("27017", "127.0.0.1"),), True),
        ("mariadb", ("/usr/bin/dumb-init", "docker-entrypoint.sh"), (SOCKET,), True),
        ("mariadb", ("sh", "-c", "docker-entrypoint.sh mariadbd"), (SOCKET,), True),
        ("mariadb", ("/bin/sh", "/usr/bin/mysqld_safe"), (SOCKET,), True),
    ],
)
def test_only_the_real_server_counts(product, command, listeners, is_ready):
    activity = ContainerActivity((command,), listeners)
    assert is_serving(PRODUCTS[product], activity, is_late=False) == is_ready


@pytest.mark.parametrize("listeners", [(), (SOCKET,)])
def test_script_that_never_ends_delays_a_local_server_only_until_the_start_timeout(listeners):
    activity = ContainerActivity((SCRIPT,), listeners)
    assert is_serving(PRODUCTS["mariadb"], activity, is_late=True) == bool(listeners)


DATA = (Mount(type="volume", source="db", target="/bitnami/mariadb"),)


@pytest.mark.parametrize(
    ("spec", "config", "title"),
    [
        (ContainerSpec(image="shop-db"), {"Cmd": ["postgres"]}, "PostgreSQL"),
        (ContainerSpec(image="shop-db"), {"Cmd": ["postgres"], "Healthcheck": {"Test": ["CMD", "x"]}}, None),
        (ContainerSpec(image="postgres", args=("sleep", "9")), {"Cmd": ["sleep", "9"]}, None),
        (ContainerSpec(image="bitnami/mariadb", mounts=DATA), {"Cmd": ["run.sh"]}, "MariaDB"),
        (ContainerSpec(image="backups/mariadb"), {"Cmd": ["crond"]}, None),
    ],
)
def test_only_servers_without_a_check_are_observed(spec, config, title):
    product = find_unchecked(spec, {"Config": config})
    assert (product and product.title) == title


def test_failed_read_is_repeated_and_one_that_hangs_is_not(monkeypatch):
    monkeypatch.setattr(database_start, "READ_S", 0.001)
    monkeypatch.setattr(database_start, "POLL_S", (0.001, 0.001))
    reads = []

    async def read(pid):
        reads.append(pid)
        if len(reads) == 1:
            raise ProcessLookupError
        await asyncio.sleep(0.05)
        return ContainerActivity((SERVER,), (SOCKET,))

    async def story():
        start = DatabaseStart(PRODUCTS["redis"], read)
        assert await start.wait(7, asyncio.Event(), StartTimeout({}, has_data=True))

    asyncio.run(story())
    assert reads == [7, 7]


def test_database_that_may_not_be_observed_does_not_stay_unready(monkeypatch):
    monkeypatch.setattr(database_start, "POLL_S", (0.001, 0.001))

    async def read(pid):
        raise PermissionError

    async def story():
        start = DatabaseStart(PRODUCTS["redis"], read)
        assert await start.wait(7, asyncio.Event(), StartTimeout({}, has_data=True))

    asyncio.run(story())


def test_listeners_are_read_from_the_kernel(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as tcp, socket.socket(socket.AF_UNIX) as unix:
        unix.bind(path := str(tmp_path / "a b"))
        assert ListeningSocket(path) not in asyncio.run(read_activity(os.getpid())).listeners
        unix.listen()
        found = asyncio.run(read_activity(os.getpid())).listeners
        assert {ListeningSocket(path), ListeningSocket(str(tcp.getsockname()[1]), "127.0.0.1")} <= set(found)
