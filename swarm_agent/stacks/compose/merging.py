"""Merges a later Compose file into an earlier one. ``extends`` and ``include`` use the same rules.

Both sides are in their long forms, so ports, mounts, secrets and variables are entries of mappings.

1. A value with the tag ``!reset`` or ``!override`` replaces the earlier one.
2. If ``_RULES`` has a rule for the value's path, that rule decides.
3. An empty value changes nothing.
4. Mappings are merged by key, lists get the items that they lack, and anything else is replaced.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial

from swarm_agent.core.objects.labels.host_paths import split_device
from swarm_agent.stacks.compose.nodes import YamlNode, charge_tree
from swarm_agent.stacks.compose.sources import Reading, Remark

_Path = tuple[str, ...]
_Rule = Callable[[YamlNode, YamlNode, Reading, _Path], YamlNode]
_encode = json.JSONEncoder(sort_keys=True).encode


def merge(base: YamlNode, over: YamlNode, reading: Reading, path: _Path = ()) -> YamlNode:
    """Return ``base`` as changed by ``over``. ``path``: the keys that lead to both from the top of a file."""
    if over.tag or base.tag == "!reset":
        return over
    return _find_rule(path)(base, over, reading, path)


def apply_tags(node: YamlNode) -> YamlNode:
    """Drop what ``!reset`` removed, and all tags, so that they do not affect another merge."""
    value = node.value
    if isinstance(value, dict):
        value = {key: apply_tags(part) for key, part in value.items() if part.tag != "!reset"}
    elif isinstance(value, list):
        value = [apply_tags(part) for part in value if part.tag != "!reset"]
    elif not node.tag:
        return node
    return YamlNode(value, node.place, "", node.written)


def plain(node: YamlNode) -> object:
    """The value without the places."""
    if isinstance(node.value, dict):
        return {key: plain(part) for key, part in node.value.items()}
    if isinstance(node.value, list):
        return [plain(part) for part in node.value]
    return node.value


def _find_rule(path: _Path) -> _Rule:
    if len(path) < 2:
        return _merge_values
    pattern = ("services" if path[0] == "jobs" else path[0], "*", *path[2:])
    return _RULES.get(pattern) or _RULES.get((*pattern[:-1], "*"), _merge_values)


def _get(node: YamlNode, key: str) -> object:
    part = node.mapping.get(key)
    return None if part is None or part.tag == "!reset" else part.value


def _merge_values(base: YamlNode, over: YamlNode, reading: Reading, path: _Path) -> YamlNode:
    if isinstance(base.value, dict) and isinstance(over.value, dict):
        reading.input.charge_copy(over.place, len(base.value))
        out = dict(base.value)
        for key, value in over.value.items():
            out[key] = merge(out[key], value, reading, (*path, key)) if key in out else value
        return over._replace(value=out)
    if isinstance(base.value, list) and isinstance(over.value, list):
        charge_tree(reading.input, base, over.place)
        known = {_encode(plain(node)) for node in base.value}
        added = (node for node in over.value if _encode(plain(node)) not in known)
        return over._replace(value=[*base.value, *added])
    return base if over.value is None else over


def _replace(_base: YamlNode, over: YamlNode, _reading: Reading, _path: _Path) -> YamlNode:
    return over


def _merge_by_key(
    key: Callable[[YamlNode], object], base: YamlNode, over: YamlNode, reading: Reading, path: _Path
) -> YamlNode:
    """Let an item of a list take the place of the earlier one with the same key."""
    if not isinstance(over.value, list):
        return _merge_values(base, over, reading, path)
    reading.input.charge(over.place, len(base.sequence))
    items = {key(item): item for item in (*base.sequence, *over.sequence) if item.tag != "!reset"}
    return over._replace(value=list(items.values()))


def _get_device_target(item: YamlNode) -> str:
    if isinstance(item.value, str):
        source, target, *_ = *split_device(item.value), ""
        return target or source
    return str(_get(item, "target") or _get(item, "source"))


def _merge_alternatives(
    keys: set[str], base: YamlNode, over: YamlNode, reading: Reading, path: _Path
) -> YamlNode:
    """Let a file empty one of the mutually exclusive ``keys`` if it sets another."""
    given = keys & over.mapping.keys()
    empty = {key: over.mapping[key] for key in given if _get(over, key) is None}
    merged = _merge_values(base, over, reading, path)
    return merged._replace(value=merged.mapping | empty) if 0 < len(empty) < len(given) else merged


def _merge_logging(base: YamlNode, over: YamlNode, reading: Reading, path: _Path) -> YamlNode:
    """Drop the earlier options if the driver changes."""
    old, new = _get(base, "driver"), _get(over, "driver")
    if old is not None and new is not None and old != new and not over.mapping["driver"].tag:
        return over
    return _merge_values(base, over, reading, path)


def _merge_mount(base: YamlNode, over: YamlNode, reading: Reading, path: _Path) -> YamlNode:
    """Replace a mount, unless the later one is incomplete.

    Compose would replace a named volume with an anonymous one, on which a deployed service would start empty.
    """
    kind = _get(over, "type")
    inherits_source = kind == _get(base, "type") and _get(base, "source") and "source" not in over.mapping
    if inherits_source:
        text = f"{path[-1]} keeps its source from {base.place}. To drop that source, write volumes: !override"
        reading.notes[Remark(*over.place, ".".join(path[:-1]), text)] = None
    if inherits_source or kind is None:
        return _merge_values(base, over, reading, path)
    if _get(base, "source") == _get(over, "source") and _has_subpath(base) and not _has_subpath(over):
        reading.warn(
            over.place,
            ".".join(path[:-1]),
            f"{path[-1]} mounts the whole volume instead of the subpath from {base.place}; "
            "repeat the subpath here to keep using its data",
        )
    return over


def _has_subpath(mount: YamlNode) -> bool:
    return "volume" in mount.mapping and bool(_get(mount.mapping["volume"], "subpath"))


def _merge_subnets(base: YamlNode, over: YamlNode, reading: Reading, path: _Path) -> YamlNode:
    """Keep only the later subnets, each merged with the earlier entry for the same subnet."""
    if not isinstance(over.value, list):
        return _merge_values(base, over, reading, path)
    charge_tree(reading.input, base, over.place)
    earlier = {str(_get(item, "subnet")): item for item in base.sequence}
    pairs = ((earlier.get(str(_get(item, "subnet"))) or item, item) for item in over.value)
    return over._replace(value=[merge(old, new, reading, (*path, "*")) for old, new in pairs])


# "*" stands for the name in second place, or for the last key. The rules of services apply to jobs too.
_PATHS: dict[_Rule, tuple[str, ...]] = {
    _replace: (
        "services.*.command",
        "services.*.entrypoint",
        "services.*.healthcheck.test",
        "services.*.configs.*",
        "services.*.secrets.*",
        "services.*.ports.*",
        # In these, a name without a value is a value too.
        "services.*.environment.*",
        "services.*.labels.*",
        "services.*.sysctls.*",
        "services.*.build.args.*",
        "services.*.build.labels.*",
        "services.*.build.ssh.*",
        "services.*.deploy.labels.*",
        "networks.*.labels.*",
        "volumes.*.labels.*",
    ),
    partial(_merge_by_key, lambda item: _get(item, "path")): ("services.*.env_file",),
    partial(_merge_by_key, lambda item: str(item.value).partition(":")[0]): ("services.*.tmpfs",),
    partial(_merge_by_key, _get_device_target): ("services.*.devices",),
    _merge_logging: ("services.*.logging",),
    _merge_mount: ("services.*.volumes.*",),
    _merge_subnets: ("networks.*.ipam.config",),
    partial(_merge_alternatives, {"network_mode", "networks"}): ("services.*",),
    partial(_merge_alternatives, {"mode", "replicas"}): ("services.*.deploy",),
    partial(_merge_alternatives, {"dockerfile", "dockerfile_inline"}): ("services.*.build",),
    partial(_merge_alternatives, {"file", "environment", "content", "external", "driver"}): (
        "secrets.*",
        "configs.*",
        "networks.*",
        "volumes.*",
    ),
}
_RULES = {tuple(path.split(".")): rule for rule, paths in _PATHS.items() for path in paths}
