"""The next steps that refusals and warnings offer, and their wording for each client.

A client names its syntax in the header ``Swarm-Client``, as a browser names its language. While its request
is served, a ``Remedy`` in an f-string becomes a phrase in that syntax, so clients print messages unchanged.
Outside a request the reader is unknown, as for a message that a controller stores, and the phrase is neutral.
For our own clients, a service of a stack is edited in its Compose file.
"""

from __future__ import annotations

import contextlib
import json
import re
import shlex
from collections.abc import Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from enum import StrEnum

import msgspec

CLIENT_HEADER = "Swarm-Client"
_PLAIN = re.compile(r"[\w./-]+")


class ClientSyntax(StrEnum):
    UNKNOWN = "unknown"
    DOCKER = "docker"  # any client without the header
    SWARMCTL = "swarmctl"
    TASK = "task"  # the options of a module
    LIST = "list"  # an entry of the inventory's lists

    @property
    def is_ansible(self) -> bool:
        return self in (ClientSyntax.TASK, ClientSyntax.LIST)

    @property
    def reads_codes(self) -> bool:
        """Whether responses have codes and remedies beside their text."""
        return self.is_ansible or self is ClientSyntax.SWARMCTL


_SYNTAXES = {one.value: one for one in ClientSyntax}


@dataclass
class _Reader:
    syntax: ClientSyntax


_reader: ContextVar[_Reader | None] = ContextVar("reader", default=None)


@contextlib.contextmanager
def use_syntax(name: str) -> Iterator[ClientSyntax]:
    """Word the remedies of the block for a client. A name that this release lacks stands for Docker's CLI."""
    reader = _Reader(_SYNTAXES.get(name, ClientSyntax.DOCKER))
    token = _reader.set(reader)
    try:
        yield reader.syntax
    finally:
        reader.syntax = ClientSyntax.UNKNOWN  # loops that the request has started keep its context
        _reader.reset(token)


def get_syntax() -> ClientSyntax:
    reader = _reader.get()
    return reader.syntax if reader else ClientSyntax.UNKNOWN


def add_advice(docker_text: str, advice: str) -> str:
    """Return an error of Docker's with a next step. Docker's own clients get its exact words."""
    return f"{docker_text}; {advice}" if get_syntax().reads_codes else docker_text


class Remedy(msgspec.Struct, frozen=True, rename="pascal", tag_field="Action", omit_defaults=True):
    """Its text is an instruction in lower case, such as "pass --force"."""

    def __str__(self) -> str:
        return self.describe(get_syntax())

    def describe(self, syntax: ClientSyntax) -> str:
        raise NotImplementedError


class SetOption(Remedy, frozen=True, tag="set_option"):
    """Repeat the request with an option of the module. ``flag``: that of swarmctl, if its name differs."""

    name: str
    value: str | tuple[str, ...] | None = None  # None for a switch
    flag: str = ""

    def describe(self, syntax: ClientSyntax) -> str:
        values = (self.value,) if isinstance(self.value, str) else self.value or ()
        if not syntax.is_ansible:
            flag = self.flag or f"--{self.name.replace('_', '-')}"
            return "pass " + (" ".join(f"{flag} {shlex.quote(one)}" for one in values) or flag)
        text = ", ".join(one if _PLAIN.fullmatch(one) else _quote_for_ansible(one) for one in values)
        return f"set {self.name}: {f'[{text}]' if isinstance(self.value, tuple) else text or 'true'}"


class SetLabel(Remedy, frozen=True, tag="set_label"):
    service: str
    name: str
    value: str
    stack: str = ""

    def describe(self, syntax: ClientSyntax) -> str:
        if self.stack and syntax.reads_codes:
            entry = f"{self.name}: {_quote_for_compose(self.value)}"
            return f"add `{entry}` to {_name_key('deploy.labels', self.service, self.stack)}"
        if syntax.is_ansible:
            entry = f"{self.name}: {_quote_for_ansible(self.value)}"
            return f"add `{entry}` to {_name_option('labels', self.service, syntax)}"
        label = f"{self.name}={self.value}"
        if syntax is ClientSyntax.UNKNOWN:
            return f"add the service label {shlex.quote(label)}"
        return _format_update(self.service, "--label-add", label)


class MountVolume(Remedy, frozen=True, tag="mount_volume"):
    service: str
    source: str
    target: str
    stack: str = ""

    def describe(self, syntax: ClientSyntax) -> str:
        if self.stack and syntax.reads_codes:
            key = re.sub(r"_?\{\{.*?\}\}", "", self.source)
            place = _name_key("volumes", self.service, self.stack)
            return (
                f"add `{_quote_for_compose(f'{key}:{self.target}')}` to {place}, and "
                f"`{key}: {{name: {_quote_for_compose(self.source)}}}` to the top-level volumes"
            )
        if syntax.is_ansible:
            entry = (
                f"{{source: {_quote_for_ansible(self.source)}, target: {_quote_for_ansible(self.target)}}}"
            )
            return f"add `{entry}` to {_name_option('mounts', self.service, syntax)}"
        if syntax is ClientSyntax.UNKNOWN:
            return f'mount the volume "{self.source}" at {self.target}'
        return _format_update(self.service, "--mount-add", f"source={self.source},target={self.target}")


class DropService(Remedy, frozen=True, tag="drop_service"):
    """Remove a service in a step of its own, before the change is repeated."""

    service: str
    stack: str = ""

    def describe(self, syntax: ClientSyntax) -> str:
        entry = f"`{{name: {_quote_for_ansible(self.service)}, state: absent}}`"
        if syntax is ClientSyntax.LIST and not self.stack:
            return f"first run the playbook with {entry} in swarm_services, and without this change"
        if syntax is ClientSyntax.TASK and not self.stack:
            return f"first run swarm_service with {entry}"
        return f"first run `{shlex.join(('docker', 'service', 'rm', self.service))}`"


class MoveData(Remedy, frozen=True, tag="move_data"):
    """Take the data along in a drain. ``moves``: each volume, with the id of its target."""

    moves: tuple[tuple[str, str], ...]

    def describe(self, syntax: ClientSyntax) -> str:
        if syntax.is_ansible:
            return "run the playbook swarm.cluster.drain with --extra-vars cluster_move_data=true"
        commands = (shlex.join(("swarmctl", "volume", "move", *move)) for move in self.moves)
        return f"first run `{' && '.join(commands)}`"


class AcceptOutage(Remedy, frozen=True, tag="accept_outage"):
    """Drain these nodes although replicas stay down."""

    nodes: tuple[str, ...]

    def describe(self, syntax: ClientSyntax) -> str:
        if syntax.is_ansible:
            return "run the playbook swarm.cluster.drain with --extra-vars cluster_accept_outage=true"
        commands = (
            shlex.join(("docker", "node", "update", "--availability=drain", one)) for one in self.nodes
        )
        return f"run `{' && '.join(commands)}`"


AnyRemedy = SetOption | SetLabel | MountVolume | DropService | MoveData | AcceptOutage
FORCE = SetOption("force")
PRUNE = SetOption("prune")


def _format_update(service: str, flag: str, value: str) -> str:
    return f"run `{shlex.join(('docker', 'service', 'update', flag, value, service))}`"


def _name_key(key: str, service: str, stack: str) -> str:
    return f"{key} of service {service.removeprefix(f'{stack}_')} in the Compose file"


def _name_option(option: str, service: str, syntax: ClientSyntax) -> str:
    return (
        f"{option} of {service} in swarm_services" if syntax is ClientSyntax.LIST else f"{option} in the task"
    )


def _quote_for_ansible(text: str) -> str:
    """Return a YAML string that Ansible does not evaluate."""
    is_template = any(mark in text for mark in ("{{", "{%", "{#"))
    return "!unsafe " * is_template + json.dumps(text, ensure_ascii=False)


def _quote_for_compose(text: str) -> str:
    """Return a YAML string in which Compose substitutes no variable."""
    return json.dumps(text.replace("$", "$$"), ensure_ascii=False)
