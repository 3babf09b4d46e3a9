"""Where identities connect: the TLS settings of ``api_addr``, and a socket for each SSH key."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import pwd
import shlex
import socket
import ssl
from pathlib import Path
from typing import Final

from swarm_agent.access.identities import keys
from swarm_agent.access.identities.authentication import get_trust
from swarm_agent.core.api.backend import Backend
from swarm_agent.core.api.readiness import is_managing
from swarm_agent.core.ca.tls import load_pair
from swarm_agent.core.http.connection_limiter import BACKLOG, Gate, Visitor
from swarm_agent.core.http.server import HttpServer
from swarm_agent.core.objects.limits import API_SOCKET
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity
from swarm_agent.core.system import ticks

log = logging.getLogger(__name__)

SYNC_S: Final = 1.0
AUTHORIZED_KEYS: Final = "authorized_keys"


class ClientAuthority:
    """The client CA of the store, as ``core.api.access.TcpAccess`` needs it."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def get_state(self) -> tuple[bytes, tuple[str, ...]] | None:
        """Return the CA's certificate and this manager's names; None without a CA, and on workers."""
        backend = self._backend
        if not backend.is_manager or not (trust := get_trust(backend.store)).ca_cert:
            return None
        node = backend.store.nodes.get(backend.node_id)
        own = (node.description.hostname, *node.description.addresses) if node is not None else ()
        return trust.ca_cert, (*trust.hosts, backend.node_addr, *own)

    def load_server_pair(self, context: ssl.SSLContext, hosts: tuple[str, ...]) -> None:
        backend = self._backend
        load_pair(context, keys.make_server_pair(get_trust(backend.store), hosts, backend.certificates))


class SshSockets:
    """Keeps ``authorized_keys`` and the keys' sockets in ``folder``, where only ``account`` can use them.

    sshd forces each key to the command that connects to the key's own socket, so the socket tells who calls.
    """

    def __init__(self, backend: Backend, server: HttpServer, folder: Path, account: str) -> None:
        self._backend = backend
        self._server = server
        self._folder = folder
        self._account = account
        self._gates: dict[ClientCredential, Gate] = {}
        self._retired: list[Gate] = []  # they accept nobody, but may still serve a connection
        self._written: dict[ClientCredential, str] | None = None
        self._error = ""
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        if self._account:
            self._task = asyncio.create_task(self._run(), name="sockets of SSH keys")

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        for gate in (*self._gates.values(), *self._retired):
            await gate.close()

    async def _run(self) -> None:
        while True:
            try:
                self.sync()
                self._error = ""
            except (OSError, KeyError) as err:  # KeyError: there is no such account
                if str(err) != self._error:
                    log.warning("cannot serve SSH keys for the account %s: %s", self._account, err)
                self._error = str(err)
            await asyncio.sleep(ticks.compute_delay(SYNC_S))

    def sync(self) -> None:
        """Expired, suspended and unconfirmed keys stay here, to get an error that names the cause."""
        rows = self._backend.store.tables[Identity].all() if is_managing(self._backend) else ()
        wanted = {ClientCredential(row.id, key.fingerprint): key.ssh for row in rows for key in row.all_keys}
        wanted = {credential: key for credential, key in wanted.items() if key}
        if wanted == self._written:
            return
        group = pwd.getpwnam(self._account).pw_gid
        self._folder.mkdir(mode=0o700, exist_ok=True)
        _share(self._folder, group, 0o750)
        for credential in self._gates.keys() - wanted.keys():
            self._retired.append(self._gates.pop(credential))
            self._retired[-1].shut()
        for credential in wanted.keys() - self._gates.keys():
            self._gates[credential] = self._listen(credential, group)
        for path in set(self._folder.glob("*.sock")) - set(map(self._locate, wanted)):
            path.unlink()
        draft = self._folder / f"{AUTHORIZED_KEYS}.new"
        draft.write_text("".join(self._format_line(*item) for item in wanted.items()))
        _share(draft, group, 0o640)
        draft.replace(self._folder / AUTHORIZED_KEYS)
        self._written = wanted

    def _listen(self, credential: ClientCredential, group: int) -> Gate:
        async def serve(sock: socket.socket, visitor: Visitor) -> None:
            client = f"identity {credential.name} over SSH"
            await self._server.serve(sock, visitor, client, credential=credential)

        path = self._locate(credential)
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        try:
            listener.bind(str(path))
            _share(path, group, 0o660)
            listener.listen(BACKLOG)
        except OSError:
            listener.close()
            raise
        gate = Gate(f"api for identity {credential.name}", serve, API_SOCKET)
        gate.listen(listener)
        return gate

    def _locate(self, credential: ClientCredential) -> Path:
        digest = hashlib.sha256(f"{credential.name} {credential.fingerprint}".encode()).hexdigest()
        return self._folder / f"{digest[:24]}.sock"

    def _format_line(self, credential: ClientCredential, key: str) -> str:
        host = shlex.quote(f"unix://{self._locate(credential)}")
        return f'restrict,command="exec docker --host {host} system dial-stdio" {key} {credential.name}\n'


def _share(path: Path, group: int, mode: int) -> None:
    os.chown(path, -1, group)
    path.chmod(mode)
