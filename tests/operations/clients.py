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
        self._rows = itertools.count(first_row)
        self._requests, self._sightings = [], []

    def _connect(self, number):
        plain = socket.create_connection((self._hosts.address(number), 443), TIMEOUT_S)
        with plain:  # wrapping takes over its descriptor
            return self._context.wrap_socket(plain, server_hostname=DOMAIN)

    def _send(self, number, method, body=None):
        with contextlib.closing(http.client.HTTPConnection(DOMAIN)) as connection:
            connection.sock = self._connect(number)
            connection.request(method, "/", body)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")

    def read_title(self, number):
        """Return the first line of the page, or the error."""
        try:
            status, page = self._send(number, "GET")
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
                turn, position = divmod(count, PINGS_PER_ROW + 1)
                if proxies := self.proxies:
                    row = 0 if position else next(self._rows)
                    visits.append(pool.submit(self._visit, proxies[(turn + position) % len(proxies)], row))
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
        with ThreadPoolExecutor(int(2 * TIMEOUT_S / PERIOD_S)) as pool:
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
