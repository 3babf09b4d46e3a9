"""A TCP relay with the delay and the rates of a distant laptop, which counts logins and can go silent.

TCP's slow start and packet loss are not modelled.
"""

from __future__ import annotations

import contextlib
import queue
import socket
import threading
import time
from dataclasses import dataclass

_CHUNK = 32 << 10
_BUFFER_S = 0.1  # how much a sender may be ahead of the line
_LIMIT_WINDOW_S, _LIMIT_COUNT = 30.0, 6  # of "ufw limit"


@dataclass
class LinkDirection:
    """All connections share the rate of a direction."""

    bits_per_s: float
    total: int = 0  # bytes
    free_at: float = 0.0


class SlowLink:
    """Relays ``port`` on the loopback address to ``target``.

    ``logins``: the number of connections, with those that were refused.
    ``is_offline``: while set, new connections are closed at once.
    ``is_dead``: while set, new connections stay silent.
    ``is_limited``: while set, the sixth connection within 30 s is refused, and counted in ``limited``.
    ``refused``: the number of connections that the target has refused.
    """

    def __init__(
        self, target: tuple[str, int], rtt_s: float = 0.08, up_mbit: float = 20, down_mbit: float = 100
    ) -> None:
        self.rtt_s = rtt_s
        self.up, self.down = LinkDirection(up_mbit * 1e6), LinkDirection(down_mbit * 1e6)
        self.is_offline = self.is_dead = self.is_limited = False
        self.limited = self.refused = 0
        self._target = target
        self._lock = threading.Lock()
        self._arrivals: list[float] = []
        self._sockets: list[socket.socket] = []
        self._silent: set[socket.socket] = set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def logins(self) -> int:
        return len(self._arrivals)

    def silence(self) -> None:
        """Drop all further data of the open connections, as after a change of Wi-Fi. New ones work."""
        self._silent |= set(self._sockets)

    def cut_power(self) -> None:
        """Drop all further data, also of new connections."""
        self.is_dead = True
        self.silence()

    def cut(self) -> None:
        """End the open connections."""
        for sock in list(self._sockets):
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._sockets.append(self._listener)
        self.cut()
        for sock in self._sockets:
            sock.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                now = time.monotonic()
                self._arrivals.append(now)
                recent = sum(at > now - _LIMIT_WINDOW_S for at in self._arrivals)
                is_refused = self.is_limited and recent >= _LIMIT_COUNT
                self.limited += is_refused
                if is_refused or self.is_offline:
                    client.close()
                elif self.is_dead:
                    self._sockets.append(client)
                else:
                    self._sockets.append(client)
                    threading.Thread(target=self._connect, args=(client,), daemon=True).start()

    def _connect(self, client: socket.socket) -> None:
        time.sleep(self.rtt_s)  # TCP's handshake
        try:
            server = socket.create_connection(self._target)
        except OSError as err:
            with self._lock:
                self.refused += isinstance(err, ConnectionRefusedError)
            client.close()
            return
        self._sockets.append(server)
        for source, sink, direction in ((client, server, self.up), (server, client, self.down)):
            line: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
            threading.Thread(target=self._read, args=(source, direction, line), daemon=True).start()
            threading.Thread(target=self._write, args=(sink, line), daemon=True).start()

    def _read(
        self, source: socket.socket, direction: LinkDirection, line: queue.SimpleQueue[tuple[float, bytes]]
    ) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(_CHUNK):
                with self._lock:
                    sent_at = max(time.monotonic(), direction.free_at) + len(data) * 8 / direction.bits_per_s
                    direction.free_at, direction.total = sent_at, direction.total + len(data)
                line.put((sent_at + self.rtt_s / 2, data))
                time.sleep(max(0, sent_at - _BUFFER_S - time.monotonic()))
        line.put((time.monotonic() + self.rtt_s / 2, b""))

    def _write(self, sink: socket.socket, line: queue.SimpleQueue[tuple[float, bytes]]) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                due, data = line.get()
                time.sleep(max(0, due - time.monotonic()))
                if not data:
                    break
                if sink not in self._silent:
                    sink.sendall(data)
            if sink not in self._silent:
                sink.shutdown(socket.SHUT_WR)
