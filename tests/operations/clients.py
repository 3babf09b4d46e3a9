"""The site's visitors, who send requests and write numbered rows, and a watch for a second database."""

import contextlib
import http.client
import itertools
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from tests.getting_started.world import DOMAIN
from tests.operations.inventory import STATUS_HOST
from tests.operations.verdicts import Request

PERIOD_S = 0.3
PINGS_PER_ROW = 3
TIMEOUT_S = 20


class Clients:
    """Requests go to the hosts of ``proxies`` in turn, and none is repeated."""

    def __init__(self, hosts, roots, first_row, acknowledged):
        self.proxies = []
        self._hosts, self._acknowledged = hosts, acknowledged
        self._context = ssl.create_default_context(cafile=roots)
        # The status page has a certificate of the swarm's private CA.
        self._unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._unverified.check_hostname, self._unverified.verify_mode = False, ssl.CERT_NONE
        self._visits_status = False
        self._rows = itertools.count(first_row)
        self._requests, self._sightings = [], []

    def _connect(self, number, name=DOMAIN):
        context = self._context if name == DOMAIN else self._unverified
        plain = socket.create_connection((self._hosts.address(number), 443), TIMEOUT_S)
        with plain:  # wrapping takes over its descriptor
            return context.wrap_socket(plain, server_hostname=name)

    def _send(self, number, method, body=None, name=DOMAIN):
        with contextlib.closing(http.client.HTTPConnection(name)) as connection:
            connection.sock = self._connect(number, name)
            connection.request(method, "/", body)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")

    def read_title(self, number, name=DOMAIN):
        """Return the first line of the page, or the error."""
        try:
            status, page = self._send(number, "GET", name=name)
        except (OSError, http.client.HTTPException) as error:
            return repr(error)
        return page.partition("\n")[0] if status == 200 else f"status {status}"

    def read_serial(self, number):
        with self._connect(number) as connection:
            return connection.getpeercert()["serialNumber"]

    def _visit(self, number, row):
        """Without a row, the application refuses the empty note before it asks the database."""
        start = time.time()
        try:
            status, page = self._send(number, "POST", f"row {row}" if row else "")
            is_right = status == 200 if row else status == 400 and "A note has" in page
            error = "" if is_right else f"status {status}"
        except (OSError, http.client.HTTPException) as failure:
            error = repr(failure)
        if row and not error:
            self._acknowledged[row] = time.time()
        self._requests.append(Request(start, time.time(), self._hosts.name(number), row, error))

    def _visit_status(self, number):
        start, line = time.time(), self.read_title(number, STATUS_HOST)
        error = "" if line.startswith("web ") else f"{STATUS_HOST}: {line}"
        self._requests.append(Request(start, time.time(), self._hosts.name(number), 0, error))

    @contextlib.contextmanager
    def visit_status(self):
        """Request the status page too. These requests are judged like the others."""
        self._visits_status = True
        try:
            yield
        finally:
            self._visits_status = False

    def _choose_visits(self, count):
        """Yield a function and its arguments for each request of a period."""
        turn, position = divmod(count, PINGS_PER_ROW + 1)
        if proxies := self.proxies:
            yield self._visit, proxies[(turn + position) % len(proxies)], 0 if position else next(self._rows)
            if self._visits_status:
                yield self._visit_status, proxies[count % len(proxies)]

    def take_requests(self):
        """Return those that have ended since the last call."""
        return _take(self._requests)

    def take_sightings(self):
        return _take(self._sightings)

    @contextlib.contextmanager
    def run(self, list_databases):
        over = threading.Event()

        def pace():
            for count in itertools.count():
                if over.wait(PERIOD_S):
                    return
                visits.extend(pool.submit(*visit) for visit in self._choose_visits(count))
                while visits and visits[0].done():
                    visits.pop(0).result()

        def watch():
            while not over.wait(0.5):
                # A database that moves during one scan would be seen twice.
                if len(found := list_databases()) > 1:
                    found = [one for one in list_databases() if one in found]
                self._sightings.append((time.time(), [self._hosts.name(one.host) for one in found]))

        visits = []
        # Requests do not wait for each other, so one that hangs does not hide the next.
        with ThreadPoolExecutor(int(3 * TIMEOUT_S / PERIOD_S)) as pool:
            loops = [pool.submit(pace), pool.submit(watch)]
            try:
                yield
            finally:
                over.set()
                for loop in loops:
                    loop.result()


def _take(items):
    taken = items[:]
    del items[: len(taken)]
    return taken
