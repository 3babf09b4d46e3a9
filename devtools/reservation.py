"""Reserves the names and addresses of the test hosts, so that a second run cannot remove the first's."""

import fcntl
import ipaddress
import os
import re
import tempfile
from collections.abc import Mapping
from pathlib import Path


def choose_hosts(environment: Mapping[str, str], host_set: int = 0) -> tuple[str, str]:
    """Return the hosts' prefix and subnet. Each further lane or worker of pytest-xdist gets the next ones."""
    prefix = environment.get("SWARM_TEST_PREFIX", "swarm-test")
    subnet = ipaddress.IPv4Network(environment.get("SWARM_TEST_SUBNET", "172.30.78.0/24"))
    worker = host_set or int(environment.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    first = subnet.network_address + worker * subnet.num_addresses
    return f"w{worker}-{prefix}" if worker else prefix, f"{first}/{subnet.prefixlen}"


TEST_PREFIX, TEST_SUBNET = choose_hosts(os.environ)
_HELD = "RESERVED_TEST_HOSTS"  # inherited, so that the holder's child processes pass


class HostsInUse(Exception):
    """Another run has the same names or the same subnet."""


def reserve(prefix: str = TEST_PREFIX, subnet: str = TEST_SUBNET, directory: Path | None = None) -> None:
    """Hold both until this process ends. Raises HostsInUse."""
    inherited = os.environ.get(_HELD, "")
    if f"{prefix} {subnet}" in inherited.split(","):
        return
    directory = directory or Path("/run/lock" if os.access("/run/lock", os.W_OK) else tempfile.gettempdir())
    held: list[int] = []
    for name in (prefix, subnet):
        path = directory / f"swarm-agent-tests-{re.sub(r'[^A-Za-z0-9.-]', '_', name)}.lock"
        held.append(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o644))
        try:
            fcntl.flock(held[-1], fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.read(held[-1], 1000).decode(errors="replace")
            for descriptor in held:
                os.close(descriptor)
            raise HostsInUse(
                f"another test run ({holder}) uses the hosts of {name}: wait for it, "
                "or set both SWARM_TEST_PREFIX=NAME and SWARM_TEST_SUBNET=A.B.C.0/24"
            ) from None
        os.ftruncate(held[-1], 0)
        os.write(held[-1], f"process {os.getpid()} in {Path.cwd()}".encode())
    os.environ[_HELD] = f"{inherited},{prefix} {subnet}"
