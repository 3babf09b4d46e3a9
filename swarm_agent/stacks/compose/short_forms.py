"""Short forms of a service's fields as long ones, so that files can be merged field by field.

What has a key of its own (a port, a mount, a variable) becomes an entry of a mapping, and relative paths become absolute ones.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from swarm_agent.core.objects.enums import PROPAGATIONS
from swarm_agent.stacks.compose.budget import ExpansionBudget
from swarm_agent.stacks.compose.nodes import ComposeError, YamlNode, scalar_text

UNKNOWN_OPTIONS = "x-unknown-options"  # of a short mount; Docker's tools drop them, and we warn
RELATIVE = "x-relative"  # of a bind mount: whether its source was written as a relative path
DEFAULT_CONTEXT = "x-default-context"  # of a build; apart from context:, which an earlier file may have set
DEVICE_FOLDER = "x-device-folder"  # of a volume: where a relative device: begins
BUILD_ERROR = "x-error"  # of a build; reported only if the service is built
SHORT_ABSOLUTE = "x-short-absolute"  # of a mount: it has an absolute source in the short syntax
_REMOTE_CONTEXT = re.compile(r"[a-z][a-z0-9+.-]*://|git@|github\.com/|service:")
_CONSISTENCIES = ("consistent", "cached", "delegated")
_PORT = re.compile(
    r"(?:(?P<ip>\[[0-9a-fA-F:.]+\]|[0-9]+(?:\.[0-9]+){3}|(?:[0-9a-fA-F]*:){2,7}[0-9a-fA-F]*(?=:.*:))?:)?"
    r"(?:(?P<published>[0-9]*(?:-[0-9]+)?):)?(?P<target>[0-9]+(?:-[0-9]+)?)(?:/(?P<protocol>[a-zA-Z]*))?"
)


class Folder(NamedTuple):
    """What relative paths of a file begin from."""

    path: str
    home: str  # "" if the client did not say
    budget: ExpansionBudget

    def absolute(self, node: YamlNode, text: str) -> str:
        if text == "~" or text.startswith("~/"):
            if not self.home:
                raise ComposeError(node.place, f"{text}: the variable HOME is not set")
            text = self.home + text[1:]
        self.budget.charge(node.place, 0, len(self.path) + len(self.home))
        return posixpath.normpath(posixpath.join(self.path, text))


def long_service(service: YamlNode, folder: Folder) -> YamlNode:
    """A service with every field in its long form.

    Raises:
        ComposeError: a field cannot be understood.
    """
    if service.value is None:
        return service._replace(value={})
    if not isinstance(service.value, dict):
        raise ComposeError(service.place, "a service must be a mapping")
    return service._replace(
        value={key: _long(_SERVICE, key, node, folder) for key, node in service.value.items()}
    )


def long_resource(node: YamlNode, folder: Folder) -> YamlNode:
    """The same for an entry of the top-level ``networks``, ``volumes``, ``secrets`` or ``configs``."""
    if not isinstance(node.value, dict):
        return node
    if "device" in node.get("driver_opts").mapping:
        node = node.put((DEVICE_FOLDER,), YamlNode(folder.path, node.place))
    return node._replace(
        value={key: _long(_RESOURCE, key, part, folder) for key, part in node.mapping.items()}
    )


_Form = Callable[[YamlNode, Folder], YamlNode]


def _long(forms: dict[str, _Form], key: str, node: YamlNode, folder: Folder) -> YamlNode:
    form = forms.get(key)
    return node if form is None or node.value is None or node.tag == "!reset" else form(node, folder)


# --- forms -------------------------------------------------------------------------------------------------------------
def _pairs(node: YamlNode, folder: Folder) -> YamlNode:  # noqa: ARG001
    """``["NAME=value", "NAME"]`` as a mapping."""
    if not isinstance(node.value, list):
        return node
    out = {}
    for item in node.value:
        if isinstance(item.value, dict):
            raise ComposeError(
                item.place, 'write "- NAME=value" in a list, or "NAME: value" without the dash'
            )
        name, equals, value = _text(item).partition("=")
        out[name] = item._replace(value=value if equals else None, written="")
    return node._replace(value=out)


def _words(node: YamlNode, folder: Folder) -> YamlNode:  # noqa: ARG001
    return node if isinstance(node.value, list) else node._replace(value=[node], tag=node.tag)


def _names(node: YamlNode, folder: Folder, entry: dict[str, str] | None = None) -> YamlNode:  # noqa: ARG001
    """``[a, b]`` as a mapping of names, each with the long form ``entry`` or nothing."""
    if not isinstance(node.value, list):
        return node
    out = {}
    for item in node.value:
        long: dict[str, YamlNode] | None = None
        if entry is not None:
            long = {key: YamlNode(value, item.place) for key, value in entry.items()}
        out[_text(item)] = YamlNode(long, item.place)
    return node._replace(value=out)


def _contents(node: YamlNode, folder: Folder, root: str = "") -> YamlNode:  # noqa: ARG001
    """References to secrets or configs, by their path below ``root``. Those of a build have no path."""
    out = {}
    for item in _items(node):
        long = item if isinstance(item.value, dict) else YamlNode({"source": item}, item.place)
        source = long.mapping.get("source")
        if source is None:
            raise ComposeError(item.place, "source is missing")
        target = _text(long.mapping.get("target", source)) or _text(source)
        out[posixpath.join(root, target) if root else f"{_text(source)}:{target}"] = long
    return node._replace(value=out)


def _paths(node: YamlNode, folder: Folder) -> YamlNode:
    """``env_file`` and ``label_file`` as a list of mappings."""
    out = []
    for item in _words(node, folder).sequence:
        long = item if isinstance(item.value, dict) else YamlNode({"path": item}, item.place)
        path = long.mapping.get("path")
        if path is None:
            raise ComposeError(item.place, "path is missing")
        out.append(long._replace(value={**long.mapping, "path": _path(path, folder)}))
    return node._replace(value=out)


def _path(node: YamlNode, folder: Folder) -> YamlNode:
    return node._replace(value=folder.absolute(node, _text(node)))


def _hosts(node: YamlNode, folder: Folder) -> YamlNode:  # noqa: ARG001
    """``["name:address", "name=address"]`` as a mapping of names to lists of addresses."""
    out: dict[str, YamlNode] = {}
    if isinstance(node.value, dict):
        out = {name: YamlNode([], each.place, each.tag) for name, each in node.value.items()}
        pairs = [
            (name, address)
            for name, each in node.value.items()
            if each.tag != "!reset"
            for address in (each.sequence or [each])
        ]
    else:
        pairs = []
        for item in _items(node):
            match = re.fullmatch(r"([^=:]+)[=:](.+)", _text(item))
            if match is None:
                raise ComposeError(item.place, f"{_text(item)!r}: write name=address")
            pairs.append((match[1], item._replace(value=match[2])))
    for name, address in pairs:
        plain = address._replace(value=_text(address).removeprefix("[").removesuffix("]"))
        out.setdefault(name, YamlNode([], address.place)).sequence.append(plain)
    return node._replace(value=out)


def _limits(node: YamlNode, folder: Folder) -> YamlNode:  # noqa: ARG001
    """A single number is both the soft and the hard limit."""
    if not isinstance(node.value, dict):
        return node
    out = {}
    for name, limit in node.value.items():
        both = limit._replace(value={"soft": limit, "hard": limit})
        out[name] = limit if isinstance(limit.value, dict) else both
    return node._replace(value=out)


def _test(node: YamlNode, folder: Folder) -> YamlNode:  # noqa: ARG001
    """A health check in one line is run by a shell."""
    if not isinstance(node.value, dict | list):
        node = node._replace(value=[YamlNode("CMD-SHELL", node.place), node])
    return node


def _healthcheck(node: YamlNode, folder: Folder) -> YamlNode:
    """A test takes the place of an earlier file's ``disable: true``."""
    long = _within({"test": _test}, node, folder)
    if "test" not in long.mapping or "disable" in long.mapping:
        return long
    return long._replace(value={**long.mapping, "disable": YamlNode(value=False, place=node.place)})


def _crons(node: YamlNode, folder: Folder) -> YamlNode:  # noqa: ARG001
    items = [
        item if isinstance(item.value, dict) else YamlNode({"cron": item}, item.place)
        for item in _items(node)
    ]
    return node._replace(value=items)


def _within(forms: dict[str, _Form], node: YamlNode, folder: Folder) -> YamlNode:
    if not isinstance(node.value, dict):
        return node
    return node._replace(value={key: _long(forms, key, part, folder) for key, part in node.value.items()})


# --- builds ------------------------------------------------------------------------------------------------------------
def is_remote_context(text: str) -> bool:
    return _REMOTE_CONTEXT.match(text) is not None


def _build(node: YamlNode, folder: Folder) -> YamlNode:
    long = node if isinstance(node.value, dict) else node._replace(value={"context": node._replace(tag="")})
    try:
        fields = _within(_BUILD, long, folder).mapping
    except ComposeError as err:
        fields = {BUILD_ERROR: YamlNode(f"line {err.place.line}: {err.message}", err.place)}
    return long._replace(value={**fields, DEFAULT_CONTEXT: YamlNode(folder.path, node.place)})


def pin_context(service: YamlNode) -> YamlNode:
    """Make the default context of an included build explicit, so that an override does not move it."""
    build = service.mapping.get("build")
    if build is None or DEFAULT_CONTEXT not in build.mapping:
        return service
    pinned = build._replace(value={"context": build.mapping[DEFAULT_CONTEXT], **build.mapping})
    return service._replace(value={**service.mapping, "build": pinned})


def _context(node: YamlNode, folder: Folder) -> YamlNode:
    return node if is_remote_context(_text(node)) else _path(node, folder)


def _named(form: _Form, node: YamlNode, folder: Folder) -> YamlNode:
    """Pairs, with ``form`` applied to their values."""
    pairs = _pairs(node if isinstance(node.value, dict) else _words(node, folder), folder)
    return _within(dict.fromkeys(pairs.mapping, form), pairs, folder)


def _ssh_keys(node: YamlNode, folder: Folder) -> YamlNode:
    paths = [folder.absolute(node, path) for path in _text(node).split(",") if path]
    return node._replace(value=",".join(paths))


# --- ports -------------------------------------------------------------------------------------------------------------
def _ports(node: YamlNode, folder: Folder) -> YamlNode:
    out = {}
    for item in _items(node):
        for port in [item] if isinstance(item.value, dict) else _short_port(item, folder.budget):
            defaults = {"protocol": YamlNode("tcp", port.place), "host_ip": YamlNode("0.0.0.0", port.place)}
            given = defaults | port.mapping
            parts = (given.get(key) for key in ("host_ip", "published", "target", "protocol"))
            out[":".join("" if part is None else _text(part).lower() for part in parts)] = port
    return node._replace(value=out)


def _short_port(item: YamlNode, budget: ExpansionBudget) -> Iterator[YamlNode]:
    """``[[address:]published:]target[/protocol]``, where ports may be ranges."""
    text = _text(item)
    match = _PORT.fullmatch(text) if len(text) < 100 else None
    if match is None:
        raise ComposeError(
            item.place,
            f"{text!r} is not a valid port: write target, published:target or address:published:target",
        )
    targets, published = _range(item, match["target"]), _range(item, match["published"] or "")
    if published and len(targets) == 1:
        targets *= len(published)  # as `docker stack` does: every port of the range leads to the target
    if published and len(published) != len(targets):
        raise ComposeError(item.place, f"{text!r}: both ranges must have the same length")
    budget.charge(item.place, 4 * len(targets))
    for i, target in enumerate(targets):
        port: dict[str, YamlNode] = {"target": YamlNode(target, item.place)}
        port["protocol"] = YamlNode((match["protocol"] or "tcp").lower(), item.place)
        if published:
            port["published"] = YamlNode(published[i], item.place)
        if match["ip"]:
            port["host_ip"] = YamlNode(match["ip"].strip("[]"), item.place)
        yield YamlNode(port, item.place)


def _range(item: YamlNode, text: str) -> list[int]:
    if not text:
        return []
    first, _, last = text.partition("-")
    ports = range(int(first or 0), int(last or first) + 1)
    if not ports or ports[-1] > 65535:
        raise ComposeError(item.place, f"{text!r} is not a valid range of ports")
    return list(ports)


# --- mounts ------------------------------------------------------------------------------------------------------------
def _mounts(node: YamlNode, folder: Folder) -> YamlNode:
    out = {}
    for item in _items(node):
        mount = item if isinstance(item.value, dict) else _short_mount(item, folder.budget)
        parts = mount.mapping
        source, kind, target = parts.get("source"), parts.get("type"), parts.get("target")
        if kind is not None and kind.value == "bind" and source is not None:
            is_relative = YamlNode(not _text(source).startswith(("/", "~")), source.place)
            mount = mount._replace(value={**parts, "source": _path(source, folder), RELATIVE: is_relative})
        if target is None:
            raise ComposeError(item.place, "target is missing")
        out[posixpath.normpath(_text(target))] = mount
    return node._replace(value=out)


def _short_mount(item: YamlNode, budget: ExpansionBudget) -> YamlNode:
    """``[source:]target[:options]``"""
    text = _text(item)
    budget.charge(item.place, 3 + text.count(","))
    parts = text.split(":", 3)
    if len(parts) > 3 or not all(parts):
        raise ComposeError(
            item.place, f"{text!r} is not a valid mount: write target, source:target or source:target:ro"
        )
    at = partial(YamlNode, place=item.place)
    if len(parts) == 1:
        return at({"type": at("volume"), "target": at(parts[0])})
    source, target = parts[:2]
    kind = "bind" if source[0] in "./~" else "volume"
    mount = {"type": at(kind), "source": at(source), "target": at(target)}
    if source[0] in "/~":
        mount[SHORT_ABSOLUTE] = at(value=True)
    options: dict[str, YamlNode] = {}
    unknown = []
    for option in filter(None, parts[2].split(",")) if len(parts) == 3 else ():
        if option in ("ro", "rw"):
            mount["read_only"] = at(option == "ro")
        elif option in PROPAGATIONS and kind == "bind":
            options["propagation"] = at(option)
        elif option in ("z", "Z") and kind == "bind":
            options["selinux"] = at(option)
        elif option in ("nocopy", "volume-nocopy") and kind == "volume":
            options["nocopy"] = at(value=True)
        elif option in _CONSISTENCIES:
            mount["consistency"] = at(option)
        elif option != "z":  # the engine gives every volume that label
            unknown.append(at(option))
    if options:
        mount[kind] = at(options)
    if unknown:
        mount[UNKNOWN_OPTIONS] = at(unknown)
    return at(mount)


# --- values ------------------------------------------------------------------------------------------------------------
def _items(node: YamlNode) -> list[YamlNode]:
    if not isinstance(node.value, list):
        raise ComposeError(node.place, "must be a list")
    return node.value


def _text(node: YamlNode) -> str:
    if isinstance(node.value, dict | list) or node.value is None:
        raise ComposeError(node.place, "must be a string")
    return scalar_text(node.value)


_BUILD: dict[str, _Form] = {
    **dict.fromkeys(("args", "labels"), _pairs),
    "additional_contexts": partial(_named, _context),
    "context": _context,
    "extra_hosts": _hosts,
    "secrets": _contents,
    "ssh": partial(_named, _ssh_keys),
    "ulimits": _limits,
}
_DEPLOY: dict[str, _Form] = {"labels": _pairs}
_SERVICE: dict[str, _Form] = {
    **dict.fromkeys(("annotations", "environment", "labels", "sysctls"), _pairs),
    **dict.fromkeys(("dns", "dns_opt", "dns_search", "tmpfs"), _words),
    **dict.fromkeys(("env_file", "label_file"), _paths),
    "build": _build,
    "configs": partial(_contents, root="/"),
    "secrets": partial(_contents, root="/run/secrets"),
    "depends_on": partial(_names, entry={"condition": "service_started"}),
    "deploy": partial(_within, _DEPLOY),
    "extra_hosts": _hosts,
    "healthcheck": _healthcheck,
    "networks": _names,
    "triggers": partial(_within, {"schedule": _crons}),
    "ports": _ports,
    "ulimits": _limits,
    "volumes": _mounts,
}
_RESOURCE: dict[str, _Form] = {"labels": _pairs, "file": _path}
