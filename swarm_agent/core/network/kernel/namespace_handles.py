"""The open namespaces: those of the swarm's networks and the host's own, each with what acts inside it.

Owns the sockets, rule loaders and watches, and notes what a repair changes. Runs in the worker thread.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
import re
import select
from collections.abc import Callable, Iterator
from typing import Final

from swarm_agent.core.network.kernel import namespaces, source_rules
from swarm_agent.core.network.kernel.differences import LINK, Difference, of_messages, of_tables
from swarm_agent.core.network.kernel.guards import TABLE as GUARD_TABLE
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import Link, Message
from swarm_agent.core.network.kernel.nft import Nft, NftError
from swarm_agent.core.network.kernel.sysctl_watch import SysctlWatch
from swarm_agent.core.network.kernel.watch import Watch, WatchedLoader
from swarm_agent.core.network.model.contract import HOST_LINK

log = logging.getLogger(__name__)

_TABLES: Final = ("ip swarm", "ip6 swarm")


class NamespaceHandles:
    """Open handles of one namespace: a route socket and a rule loader that act inside it, and the watch for its notifications."""

    def __init__(self, name: str | None) -> None:
        self.name = name
        self.identity = namespaces.identity(name) if name is not None else 0
        self.held = -1  # file descriptor of the namespace itself
        self.looked_at = 0.0  # time of the last check (time.monotonic)
        self.backend_left_at = -math.inf  # likewise
        if name is None:
            self.route, self.watch = Netlink(), Watch(frozenset({HOST_LINK}))
        else:
            with namespaces.entered(name):
                self.route, self.watch = Netlink(), Watch(None)
                self.held = namespaces.hold()
        self.nft = WatchedLoader(Nft(name), self.watch)
        self.sysctls = SysctlWatch()
        self._links: dict[int, Link] = {}  # by index
        self.renamed = False  # whether it was missing from /run/netns since this was reset
        self.noted: list[Difference] | None = None  # what was wrong with rules; None: not noted

    @property
    def place(self) -> str:
        """Where this is, after the name of an entry."""
        return f" in {self.name}" if self.name is not None else ""

    def list_links(self) -> dict[str, Link]:
        """Return all links by name. Only those that the kernel has reported since the last call are read."""
        self.watch.read()
        changed, self.watch.changed_links = self.watch.changed_links, None  # stays None after an error
        if changed is None:
            self._links = {link.index: link for link in self.route.links().values()}
        for index in changed or ():
            if link := self.route.find_link(index=index):
                self._links[index] = link
            else:
                self._links.pop(index, None)
        self.watch.changed_links = set()
        return {link.name: link for link in self._links.values()}

    def forget_links(self) -> None:
        """Have every link read again when it is next needed."""
        self.route.forget()
        self.watch.changed_links = None

    def tables(self) -> dict[str, str]:
        """The text of our nftables tables, by family and name."""
        if self.name is not None:  # one run of nft is enough where no other program keeps tables
            listed = re.finditer(
                r"^table (\w+ \S+) \{.*?^\}\n", self.nft.text("list ruleset"), re.MULTILINE | re.DOTALL
            )
            return {table[1]: table[0] for table in listed if table[1] in (*_TABLES, source_rules.TABLE)}
        found = {}
        for table in (*_TABLES, f"inet {GUARD_TABLE}"):
            with contextlib.suppress(NftError):  # there is no such table
                found[table] = self.nft.text(f"list table {table}")
        return found

    def close(self) -> None:
        self.route.close()
        self.watch.close()
        self.sysctls.close()
        if self.held >= 0:
            os.close(self.held)


class Spaces:
    """The open namespaces. A handle keeps a namespace alive, so it must be closed here before the namespace is removed.

    ``news`` is readable when there are notifications from any of them.
    """

    def __init__(self) -> None:
        self._open: dict[str | None, NamespaceHandles] = {}
        self._own_addresses: set[str] = set()
        self.news = select.epoll()

    def host(self) -> NamespaceHandles:
        return self._get(None)

    def has_had_address(self, address: str) -> bool:
        """Whether the host has this IPv4 address, or had it at an earlier call."""
        if address not in self._own_addresses and self.host().route.is_local(address):
            self._own_addresses.add(address)
        return address in self._own_addresses

    def get(self, name: str) -> NamespaceHandles:
        """The namespace with that name. If an open namespace has lost its name, the name is restored; its contents are unchanged."""
        known = self._open.get(name)
        if known is not None and known.identity != namespaces.identity(name):
            log.warning(f"the name of namespace {name} was removed: restored it")
            namespaces.restore(name, known.held)
            known.renamed = True
        return self._get(name)

    def ensure(self, name: str) -> NamespaceHandles:
        """Like ``get``, but creates the namespace if it does not exist."""
        if name not in self._open:
            namespaces.make(name)
        return self.get(name)

    def knows(self, name: str) -> bool:
        return name in self._open

    def open(self) -> list[NamespaceHandles]:
        return list(self._open.values())

    def read_news(self) -> None:
        for space in self._open.values():
            space.watch.read()

    def _get(self, name: str | None) -> NamespaceHandles:
        if name not in self._open:
            self._open[name] = NamespaceHandles(name)
            for fd in self._open[name].watch.fds():
                self.news.register(fd, select.EPOLLIN)
        return self._open[name]

    def close(self, name: str | None) -> None:
        known = self._open.pop(name, None)
        if known is not None:
            known.close()

    def close_all(self) -> None:
        for name in list(self._open):
            self.close(name)
        self.news.close()


def write_rules(space: NamespaceHandles, *tables: str, rewrite: bool) -> None:
    """Load whole tables, unless ``rewrite`` is off and nobody has changed them since they were last loaded."""
    space.watch.read()
    if not rewrite and not space.watch.rules:
        return
    space.watch.rules = False
    before = space.tables() if space.noted is not None else {}
    for table in tables:
        space.nft.run(table)
    if space.noted is not None:
        space.noted += of_tables(before, space.tables(), space.place)


@contextlib.contextmanager
def noting(
    *spaces: NamespaceHandles,
    is_young: Callable[[str], bool] = lambda link: False,  # noqa: ARG005
) -> Iterator[list[Difference]]:
    """Yields a list of what differs from the plan. What is repaired meanwhile in these namespaces is added at the end.

    ``is_young``: whether a link is so new that what it lacks has not been taken from it.
    """
    found: list[Difference] = []
    for space in spaces:
        space.noted, space.route.noted = [], []
    try:
        yield found
    finally:
        sent: list[tuple[Message, str]] = []
        for space in spaces:
            if space.renamed:
                found.append(Difference(LINK, f"namespace {space.name}", "was missing from /run/netns"))
            found += space.noted or ()
            sent += ((message, space.place) for message in space.route.noted or ())
            space.noted, space.route.noted, space.renamed = None, None, False
        found += of_messages(sent, is_young)
