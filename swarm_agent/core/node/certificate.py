"""Renews this host's certificate: before it expires, when its role changes, and when the cluster changes its root.

A host whose certificate managers do not accept any more, because it was off for too long, proves that it owns it and gets another one
from a manager's join server. So does a host whose root has expired: the root's key still identifies the managers, and the response has
the new root.
"""

from __future__ import annotations

import asyncio
import logging
import random
from typing import Any, Protocol

import msgspec

from swarm_agent.core.ca import ca, join_server
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.join_server import Issued, ReissueRequest
from swarm_agent.core.environment import Environment
from swarm_agent.core.node.state import NodeStateFiles
from swarm_agent.core.objects.errors import NodeRemoved, SwarmError, Unavailable
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.rpc.messages import Renew, Trust
from swarm_agent.core.system.waiting import defer_cancellation, wait_for_event

log = logging.getLogger(__name__)

RENEW_AT = (0.5, 0.8)  # fraction of a certificate's validity; the moment is drawn at random in this range
LATE_AT = 0.9  # not renewed by then: something is wrong
LOOK_EVERY_S = 60.0
LOOK_ALONE_S = 10.0  # without a session
RETRY_S = 30.0
RETRY_ALONE_S = 5.0
TIMEOUT_S = 10.0


class AskLeader(Protocol):
    """Sends a call to the leader. Raises SwarmError if there is no answer."""

    async def __call__(self, name: str, request: object, timeout_s: float) -> Any: ...


class Surroundings(Protocol):
    """What the certificate's keeper needs of the host's other parts."""

    def in_session(self) -> bool:
        """Whether a manager accepts the certificate at the moment."""

    async def reissue_here(self, request: ReissueRequest) -> Issued | None:
        """A new certificate from this host's own manager, if it leads. Raises SwarmError if this host is a copy."""

    async def certificate_renewed(self) -> None: ...
    async def removed(self) -> None:
        """The cluster has removed this node."""


class Certificate:
    """See the module docstring."""

    def __init__(
        self,
        node_files: NodeStateFiles,
        ask_leader: AskLeader,
        surroundings: Surroundings,
        rng: random.Random,
        environment: Environment,
    ) -> None:
        self._node_files = node_files
        self._ask_leader = ask_leader
        self._surroundings = surroundings
        self._rng = rng
        self._environment = environment
        self._due = 0  # when to renew it, nanoseconds since the epoch; set by ``keep``
        self._news = asyncio.Event()
        self._saving = asyncio.Lock()  # a new root and a new certificate must not overwrite each other
        self._failure = ""  # of the last attempt; "" if it succeeded
        # key and request, the same until a certificate for them is saved
        self._pair: tuple[bytes, bytes] | None = None
        self._announced: Trust | None = None  # the latest one, of this session or an earlier one

    @property
    def trouble(self) -> str:
        """Why the certificate is or will soon be refused; "" if nothing is wrong."""
        life, now = ca.life_of(self._node_files.identity.cert), self._environment.now()
        if now < life.begins + (life.ends - life.begins) * LATE_AT:
            return ""
        hours = abs(life.ends - now) / 3600e9
        when = f"expired {hours:.0f} hours ago" if now > life.ends else f"expires in {hours:.0f} hours"
        why = self._failure or "no manager has renewed it yet"
        return f"the certificate of this node {when}: {why}"

    def troubles(self) -> list[Trouble]:
        """A finding for the doctor that says why the last attempt to renew the certificate failed; none if it succeeded."""
        what = f"certificate renewal failed: {self._failure}"
        return [Trouble(code="CERTIFICATE_REFUSED", entry="certificate", what=what)] if self._failure else []

    @property
    def expired(self) -> bool:
        return self._environment.now() > ca.life_of(self._node_files.identity.cert).ends

    async def renew(self) -> None:
        """Get a new certificate, for the current role in our node record.

        Raises SwarmError if no manager issued it, OSError if it could not be saved.
        """
        key, csr = self._request()
        announced = self._announced
        try:
            issued = await self._ask_leader("Renew", Renew(csr), TIMEOUT_S)
        except SwarmError as err:
            self._failure = str(err)
            raise
        await self._take(key, issued, announced)

    def _request(self) -> tuple[bytes, bytes]:
        """Managers remember the keys of two certificates only, so an attempt that fails must not cost one."""
        if self._pair is None:
            self._pair = ca.make_request(self._environment.certificates)
        return self._pair

    async def trust(self, announced: Trust) -> None:
        """Take over the cluster's root, and renew the certificate soon if another one has to sign it."""
        self._announced = announced
        self._hurry(announced)  # first: if the root cannot be saved, the renewal tries again
        self._news.set()
        async with self._saving:
            if announced.root != self._node_files.identity.root:
                await defer_cancellation(self._save_root(announced.root))

    async def _save_root(self, root: bytes) -> None:
        identity = msgspec.structs.replace(self._node_files.identity, root=root)
        await self._environment.write_state(self._node_files.take, identity)
        await self._surroundings.certificate_renewed()
        log.info("this node trusts a new root certificate")

    def _hurry(self, announced: Trust) -> None:
        """Renew the certificate soon if another root has to sign it."""
        identity = self._node_files.identity
        if ca.issuer_of(identity.cert, identity.root) != ca.as_issuer(announced.issuer):
            self._due = min(self._due, self._environment.now() + int(self._rng.uniform(0, announced.within)))

    async def keep(self) -> None:
        """Renew each certificate at a random moment between half and four fifths of its validity, or when ``trust`` asks for it. Ends when the node was removed."""
        self._plan()
        said = ""  # what was logged since the last success
        while True:
            await self._until_due()
            try:
                await self._replace()
                said = ""
            except NodeRemoved as err:
                log.warning("%s", err)
                await self._surroundings.removed()
                return
            except (SwarmError, OSError) as err:
                if str(err) != said:
                    log.warning("cannot renew the certificate, trying again: %s", err)
                self._failure = said = str(err)
                await asyncio.sleep(RETRY_S if self._surroundings.in_session() else RETRY_ALONE_S)

    def _plan(self) -> None:
        life = ca.life_of(self._node_files.identity.cert)
        self._due = life.begins + int((life.ends - life.begins) * self._rng.uniform(*RENEW_AT))
        if self._announced is not None and self._surroundings.in_session():
            self._hurry(self._announced)

    async def _until_due(self) -> None:
        """Polls the clock, which may jump."""
        while (left := self._due - self._environment.now()) > 0:
            alone = not self._surroundings.in_session()
            if alone and await self._root_is_outdated():
                return
            self._news.clear()
            poll_s = LOOK_ALONE_S if alone else LOOK_EVERY_S
            await wait_for_event(self._news, min(poll_s, max(0.1, left / 1e9)))

    async def _root_is_outdated(self) -> bool:
        """Whether a manager shows another root than the one this node trusts. The answer is not verified: it only leads to ``_reissue``, which is."""
        managers = [m.addr for m in self._node_files.membership.managers if m.addr]
        if not managers:
            return False
        try:
            shown = await join_server.shown_root(self._environment.join_transport, self._rng.choice(managers))
        except SwarmError:
            return False
        return shown != self._node_files.identity.root

    async def _replace(self) -> None:
        if not self.expired:
            try:
                await self.renew()
            except SwarmError:
                identity = self._node_files.identity
                if self._surroundings.in_session() and ca.issued_by(identity.cert, identity.root):
                    raise
            else:
                return
        await self._reissue()

    async def _reissue(self) -> None:
        """Get a new certificate by proving that this host owns the old one."""
        identity, environment = self._node_files.identity, self._environment
        key, csr = self._request()
        announced = self._announced
        request = ReissueRequest(identity.cert, csr, ca.prove(identity.key, csr), environment.now())
        issued = await self._surroundings.reissue_here(request)
        root = join_server.Anchor(identity.root, expired=environment.now() >= ca.life_of(identity.root).ends)
        error: SwarmError = Unavailable("no manager is known")
        for manager in self._node_files.membership.managers if issued is None else ():
            try:
                issued = await join_server.ask_for_reissue(
                    environment.join_transport, manager.addr, root, request
                )
                break
            except NodeRemoved:
                raise
            except SwarmError as err:
                error = err
        if issued is None:
            raise error
        await self._take(key, issued, announced)

    async def _take(self, key: bytes, issued: Issued, announced: Trust | None) -> None:
        """``announced``: the latest announcement of roots when the certificate was requested. One that has arrived since is newer than the answer."""
        async with self._saving:
            await defer_cancellation(self._save(key, issued, announced))  # what is saved has to be used

    async def _save(self, key: bytes, issued: Issued, announced: Trust | None) -> None:
        root = (
            issued.root if self._announced is announced or self._announced is None else self._announced.root
        )
        await self._environment.write_state(self._node_files.take, NodeIdentity(key, issued.cert, root))
        self._pair = None
        self._failure = ""
        self._plan()
        self._news.set()
        await self._surroundings.certificate_renewed()
        log.info("certificate renewed, role %s", issued.role)
