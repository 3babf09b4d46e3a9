"""The site's customers, and a watch on its processes. Both reach every host, also across a partition."""

import contextlib
import http.client
import itertools
import json
import os
import socket
import ssl
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from tests.servers.verdicts import Response, Write

PERIOD_S = 0.5
TIMEOUT_S = 5
SAMPLE_S = 0.25
VOLUMES = {"postgres": "db", "redis-server": "redis", "shop-web": "uploads", "shop-worker": "uploads"}
ERRORS = (OSError, http.client.HTTPException, ValueError)


@contextlib.contextmanager
def repeating(action, period_s):
    """Call ``action`` in a thread until the block ends, and then raise its error, if any."""
    over = threading.Event()

    def repeat():
        while not over.wait(period_s):
            action()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(repeat)
        try:
            yield
        finally:
            over.set()
        future.result()


class Customers:
    """Sends orders to each host at a fixed rate, whether or not it responds, and repeats none."""

    def __init__(self, lab):
        self.writes, self.responses = [], []
        self.began = time.time()
        self.first_number = int(self.began * 1000)  # above those of earlier runs on the same hosts
        self._lab, self._numbers = lab, itertools.count(self.first_number)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the certificate is of the swarm's private CA
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE

    def request(self, entry, method, path, name="shop.internal", timeout_s=TIMEOUT_S):
        with (
            socket.create_connection((self._lab.hosts.address(entry), 443), timeout_s) as plain,
            contextlib.closing(http.client.HTTPConnection(name)) as connection,
        ):
            connection.sock = self._tls.wrap_socket(plain, server_hostname=name)
            connection.request(method, path)
            with connection.getresponse() as response:
                if response.status != 200:
                    raise OSError(f"status {response.status}")
                return response.read()

    def read_stores(self, entry):
        stores = json.loads(self.request(entry, "GET", "/stores", timeout_s=30))
        return {store: set(numbers) for store, numbers in stores.items()}

    def _order(self, entry, number):
        try:
            result = json.loads(self.request(entry, "POST", f"/{number}"))
        except ERRORS as error:
            result = {"writes": [], "error": repr(error)}
        self.writes.extend([Write(number, name, result["node"], *times) for name, *times in result["writes"]])
        self.responses.append(Response(entry, time.time(), result["error"]))

    @contextlib.contextmanager
    def ordering(self):
        def send():
            for entry in self._lab.list_rented():
                pool.submit(self._order, entry, next(self._numbers))

        with ThreadPoolExecutor(100) as pool, repeating(send, PERIOD_S):
            yield


def _read_proc(pid, name):
    """With pathlib, the samples would take a tenth of a core from the hosts."""
    descriptor = os.open(f"/proc/{pid}/{name}", os.O_RDONLY)
    try:
        return os.read(descriptor, 8192).decode(errors="replace")
    finally:
        os.close(descriptor)


class WriterWatch:
    """Samples the machine's process table, so it relies on no agent or engine."""

    def __init__(self, lab):
        self.samples = []  # the time, and the hosts with a writer of each volume
        self._lab = lab

    def find_writers(self):
        found = defaultdict(set)
        for pid in filter(str.isdecimal, os.listdir("/proc")):  # noqa: PTH208
            with contextlib.suppress(OSError):
                name, _, rest = _read_proc(pid, "stat").partition("(")[2].rpartition(") ")
                if name in VOLUMES and not rest.startswith("Z"):
                    groups, containers = _read_proc(pid, "cgroup"), self._lab.containers
                    found[VOLUMES[name]] |= {n for n, container in containers.items() if container in groups}
        return {volume: hosts for volume, hosts in found.items() if hosts}

    def list_samples(self, start):
        return [writers for at, writers in self.samples if at > start]

    def watching(self):
        return repeating(lambda: self.samples.append((time.time(), self.find_writers())), SAMPLE_S)
