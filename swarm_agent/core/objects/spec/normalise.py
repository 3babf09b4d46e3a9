"""Conversion of a client's JSON into specs.

Docker's clients write keys in any case, send ``null`` for absent fields and add keys that we do not know. :func:`normalise` matches keys
case-insensitively (but not inside free-form maps such as labels), drops ``null`` and unknown keys, and refuses a value of the wrong type
with its path. Where Docker reads several spellings of a value, it returns the one that Docker shows.

A type with ``forbid_unknown_fields`` refuses unknown keys, so that a misspelt ``DryRun`` changes nothing.
"""

from __future__ import annotations

import base64
import functools
import types
import typing
from collections.abc import Callable
from typing import Any, TypeVar

import msgspec

from swarm_agent.core.objects import enums
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import specs

S = TypeVar("S", bound=Spec)

_GO_WORDS: dict[type, str] = {
    dict: "object",
    list: "array",
    str: "string",
    bool: "bool",
    int: "number",
    float: "number",
}
_GO_TYPES: dict[type, str] = {str: "string", bool: "bool", int: "int64", float: "float64"}
_INTEGERS = range(-(1 << 63), 1 << 64)


class Malformed(InvalidSpec):
    """A body that does not decode into the expected type. Docker's HTTP layer reports these itself, without the gRPC prefix."""

    code = ""


def parse_json(body: bytes) -> Any:
    """Decode a request body; an empty body is an empty object."""
    if not body.strip():
        return {}
    try:
        return msgspec.json.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError) as err:
        raise Malformed(f"invalid JSON: {err}") from err
    except RecursionError as err:
        raise Malformed("invalid JSON: exceeded max depth") from err


def normalise(raw: Any, into: type[S]) -> S:
    """Convert decoded JSON into ``into``.

    Raises:
        Malformed: with the path of the first field that does not fit.
    """
    if raw is None:
        raw = {}
    return typing.cast("S", _struct(raw, into, into.__name__))


@functools.cache
def _fields(cls: type[Spec]) -> dict[str, tuple[str, Any]]:
    hints = typing.get_type_hints(cls)
    return {f.encode_name.lower(): (f.name, _strip_none(hints[f.name])) for f in msgspec.structs.fields(cls)}


def _strip_none(hint: Any) -> Any:
    if typing.get_origin(hint) in (typing.Union, types.UnionType):
        (hint,) = (a for a in typing.get_args(hint) if a is not type(None))
    return hint


def _struct(raw: Any, cls: type[Spec], path: str) -> Spec:
    if not isinstance(raw, dict):
        raise _mismatch(raw, path, f"swarm.{cls.__name__}")
    fields = _fields(cls)
    out: dict[str, Any] = {}
    for key, value in raw.items():
        known = fields.get(key.lower())
        if known is None and cls.__struct_config__.forbid_unknown_fields:
            names = ", ".join(cls.__struct_encode_fields__)
            raise Malformed(f"unknown field {key[:60]!r}: this request takes {names}")
        if known is None or value is None:
            continue
        name, hint = known
        respell = _SPELLINGS.get((cls, name))
        if (usual := respell(value) if respell else value) is not None:
            out[name] = _value(usual, hint, f"{path}.{key}")
    return cls(**out)


def _lower_word(words: tuple[str, ...], raw: Any) -> Any:
    """Return a known word in small letters. Another value stays, so that its error quotes it as written."""
    return raw.lower() if isinstance(raw, str) and raw.lower() in words else raw


def _encode_bytes(raw: Any) -> Any:
    """Return plain base64 for Go's other forms of bytes: base64 in several lines, and a list of numbers."""
    if isinstance(raw, list) and all(type(item) is int and 0 <= item < 256 for item in raw):
        return base64.b64encode(bytes(raw)).decode()
    return raw.replace("\r", "").replace("\n", "") if isinstance(raw, str) else raw


def _capitalise_keys(raw: Any) -> Any:
    """Correct the keys of a Go struct that is stored as a map."""
    if not isinstance(raw, dict):
        return raw
    fields = {key.capitalize() if key.capitalize() in _MAP_FIELDS else key: item for key, item in raw.items()}
    return {key: _encode_bytes(item) if key == "Profile" else item for key, item in fields.items()}


def _drop_unnamed(raw: Any) -> Any:
    """Return None for a template driver without a name, which means no templating."""
    return None if isinstance(raw, dict) and not _capitalise_keys(raw).get("Name") else raw


_MAP_FIELDS = ("Kind", "Mode", "Name", "Network", "Profile", "Value")
_WORDS: dict[tuple[type[Spec], str], tuple[str, ...]] = {
    (specs.BindOptions, "propagation"): enums.PROPAGATIONS,
    (specs.ContainerSpec, "isolation"): ("default",),
    (specs.ExternalCA, "protocol"): ("cfssl",),
    (specs.InitRequest, "availability"): enums.AVAILABILITIES,
    (specs.IPAM, "driver"): ("default",),
    (specs.JoinRequest, "availability"): enums.AVAILABILITIES,
    (specs.Mount, "type"): enums.MOUNT_TYPES,
    (specs.NodeSpec, "availability"): enums.AVAILABILITIES,
    (specs.NodeSpec, "role"): enums.ROLES,
    (specs.PortConfig, "protocol"): enums.PROTOCOLS,
    (specs.PortConfig, "publish_mode"): enums.PUBLISH_MODES,
}
_SPELLINGS: dict[tuple[type[Spec], str], Callable[[Any], Any]] = {
    **{field: functools.partial(_lower_word, words) for field, words in _WORDS.items()},
    (specs.ConfigSpec, "data"): _encode_bytes,
    (specs.ConfigSpec, "templating"): _drop_unnamed,
    (specs.GenericResource, "named_resource_spec"): _capitalise_keys,
    (specs.NetworkCreate, "config_from"): _capitalise_keys,
    (specs.Privileges, "app_armor"): _capitalise_keys,
    (specs.Privileges, "seccomp"): _capitalise_keys,
    (specs.SecretSpec, "data"): _encode_bytes,
    (specs.SecretSpec, "templating"): _drop_unnamed,
}


def _value(raw: Any, hint: Any, path: str) -> Any:
    if hint is str and type(raw) is str:
        return raw
    origin = typing.get_origin(hint)
    if origin is tuple:
        if not isinstance(raw, list):
            raise _mismatch(raw, path, "array")
        inner = _strip_none(typing.get_args(hint)[0])
        return tuple(_value(v, inner, f"{path}[{i}]") for i, v in enumerate(raw) if v is not None)
    if origin is dict:
        return _map(raw, typing.get_args(hint)[1], path)
    if isinstance(hint, type) and issubclass(hint, Spec):
        return _struct(raw, hint, path)
    return _scalar(raw, hint, path)


def _map(raw: Any, inner: Any, path: str) -> dict[str, Any]:
    if not isinstance(raw, dict):
        raise _mismatch(raw, path, "map[string]string")
    if inner is Any:
        return _storable(raw, path)
    return {k: _scalar("" if v is None else v, inner, f"{path}[{k!r}]") for k, v in raw.items()}


def _scalar(raw: Any, hint: Any, path: str) -> Any:
    if hint is int and isinstance(raw, float) and raw.is_integer():
        raw = int(raw)
    if isinstance(raw, int) and not isinstance(raw, bool) and hint in (int, float):
        if raw not in _INTEGERS:
            raise _mismatch(raw, path, _GO_TYPES[hint], f"number {raw}")
        return hint(raw)
    if not isinstance(raw, hint) or (hint is int and isinstance(raw, bool)):
        raise _mismatch(raw, path, _GO_TYPES[hint])
    return raw


def _storable(raw: dict[str, Any], path: str) -> dict[str, Any]:
    """Keep an uninterpreted map as it is, if the log can store it."""
    try:
        msgspec.msgpack.encode(raw)
    except (OverflowError, RecursionError) as err:
        raise Malformed(f"json: cannot unmarshal {path}: {err}", path) from err
    return raw


def _mismatch(raw: Any, path: str, want: str, word: str = "") -> Malformed:
    word = word or _GO_WORDS.get(type(raw), type(raw).__name__)
    if "." not in path:
        return Malformed(f"json: cannot unmarshal {word} into Go value of type {want}", path)
    return Malformed(f"json: cannot unmarshal {word} into Go struct field {path} of type {want}", path)
