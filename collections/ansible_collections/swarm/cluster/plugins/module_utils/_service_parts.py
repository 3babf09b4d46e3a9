# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: single ports, mounts, networks, secrets and limits of a service, as options, in Docker's ServiceSpec, and for comparison."""

from __future__ import annotations

import re

from ansible_collections.swarm.cluster.plugins.module_utils._compare import plain
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid, permissions, size, text, text_map

READABLE = 0o444
_CONDITION = re.compile(r"\s*(==|!=)\s*")
_OF_VOLUMES = ("labels", "no_copy", "driver_config")


# -- from options


def port(option, path):
    result = {"TargetPort": _port_number(option["target_port"], path + ".target_port")}
    if option["published_port"] is not None:
        result["PublishedPort"] = _port_number(option["published_port"], path + ".published_port")
    return dict(result, Protocol=option["protocol"], PublishMode=option["mode"])


def _port_number(value, path):
    if not 1 <= value <= 65535:
        raise Invalid(path, "%d is not a port; ports are 1 to 65535" % value)
    return value


def network(option, path):
    """``(name, aliases, driver options)`` of a name or a mapping."""
    if isinstance(option, str):
        return option, [], {}
    if not isinstance(option, dict) or not isinstance(option.get("name"), str):
        raise Invalid(path, "must be the name of a network, or a mapping with its name")
    unknown = set(option) - {"name", "aliases", "options"}
    if unknown:
        raise Invalid("%s.%s" % (path, sorted(unknown)[0]), "is not a known key; the keys are name, aliases and options")
    aliases = option.get("aliases") or []
    if isinstance(aliases, str):  # as Ansible converts a list option
        aliases = aliases.split(",")
    if not isinstance(aliases, list):
        raise Invalid(path + ".aliases", "must be a list")
    return option["name"], [text(alias, path + ".aliases") for alias in aliases], text_map(option.get("options") or {}, path + ".options")


def reference(kind, option, ids, path):
    """A reference to a secret or config; ``kind`` is ``Secret`` or ``Config``. ``ids`` maps names to ids."""
    name = option[kind.lower() + "_name"]
    file = {
        "Name": option["filename"] or name,
        "UID": option["uid"] or "0",
        "GID": option["gid"] or "0",
        "Mode": READABLE if option["mode"] is None else permissions(option["mode"], path + ".mode"),
    }
    return {kind + "ID": option[kind.lower() + "_id"] or ids[name], kind + "Name": name, "File": file}


def mount(option, path):
    source = option["source"]
    kind = option["type"] or ("bind" if (source or "").startswith("/") else "volume")
    if kind == "bind" and not (source or "").startswith("/"):
        raise Invalid(path + ".source", "a bind mount needs the absolute path of a directory or file on the host")
    if kind == "tmpfs" and source:
        raise Invalid(path + ".source", "a tmpfs mount must not have a source")
    for names, owner in ((("propagation",), "bind"), (_OF_VOLUMES, "volume"), (("tmpfs_size", "tmpfs_mode"), "tmpfs")):
        for name in names:
            if option[name] is not None and kind != owner:
                raise Invalid("%s.%s" % (path, name), "only %s mounts have it" % owner)
    result = {"Type": kind, "Target": option["target"]}
    if source:
        result["Source"] = source
    if option["readonly"]:
        result["ReadOnly"] = True
    if option["propagation"]:
        result["BindOptions"] = {"Propagation": option["propagation"]}
    volume = {}
    if option["labels"]:
        volume["Labels"] = text_map(option["labels"], path + ".labels")
    if option["no_copy"]:
        volume["NoCopy"] = True
    if option["driver_config"]:
        driver = option["driver_config"]
        volume["DriverConfig"] = {"Name": driver["name"] or "local", "Options": text_map(driver["options"] or {}, path + ".driver_config.options")}
    if volume:
        result["VolumeOptions"] = volume
    tmpfs = {}
    if option["tmpfs_size"]:
        tmpfs["SizeBytes"] = size(option["tmpfs_size"], path + ".tmpfs_size")
    if option["tmpfs_mode"] is not None:
        tmpfs["Mode"] = permissions(option["tmpfs_mode"], path + ".tmpfs_mode")
    if tmpfs:
        result["TmpfsOptions"] = tmpfs
    return result


def preference(option, path):
    if set(option) != {"spread"}:
        raise Invalid(path, "must be a mapping with the key spread, such as {spread: node.labels.zone}")
    return {"Spread": {"SpreadDescriptor": text(option["spread"], path + ".spread")}}


def ulimit(option, path):
    """``nofile=1024:2048`` or, as the container modules write it, ``nofile:1024:2048``."""
    match = re.fullmatch(r"(\w+)[=:](-?\d+)(?::(-?\d+))?", option)
    if not match:
        raise Invalid(path, "%r is not a limit; write it like nofile:1024:2048" % option)
    soft = int(match.group(2))
    return {"Name": match.group(1), "Soft": soft, "Hard": soft if match.group(3) is None else int(match.group(3))}


# -- for comparison: what is missing has its default, and order does not matter


def ports(value):
    return sorted(
        (p.get("PublishMode") or "ingress", p.get("Protocol") or "tcp", p.get("PublishedPort") or 0, p.get("TargetPort") or 0)
        for p in value or ()
    )


def networks(value):
    return sorted((n.get("Target"), sorted(n.get("Aliases") or ()), sorted((n.get("DriverOpts") or {}).items())) for n in value or ())


def references(kind):
    def normal(value):
        return sorted(
            (
                ref.get(kind + "ID"),
                (ref.get("File") or {}).get("Name") or "",
                (ref.get("File") or {}).get("UID") or "0",
                (ref.get("File") or {}).get("GID") or "0",
                (ref.get("File") or {}).get("Mode") or 0,
            )
            for ref in value or ()
        )

    return normal


def mounts(value):
    def volume(m):
        options = m.get("VolumeOptions") or {}
        driver = options.get("DriverConfig") or {}
        plain_driver = (driver.get("Name") or "local", sorted((driver.get("Options") or {}).items()))
        return sorted((options.get("Labels") or {}).items()), bool(options.get("NoCopy")), plain_driver

    return sorted(
        (
            m.get("Target"),
            m.get("Type") or "bind",
            m.get("Source") or "",
            bool(m.get("ReadOnly")),
            (m.get("BindOptions") or {}).get("Propagation") or "",
            volume(m),
            (m.get("TmpfsOptions") or {}).get("SizeBytes") or 0,
            (m.get("TmpfsOptions") or {}).get("Mode") or 0,
        )
        for m in value or ()
    )


def preferences(value):
    return [(p.get("Spread") or {}).get("SpreadDescriptor") for p in value or ()]


def constraints(value):
    return sorted(_CONDITION.sub(r"\1", constraint.strip()) for constraint in value or ())


def capabilities(value):
    return sorted(c.upper() if c.upper().startswith(("CAP_", "ALL")) else "CAP_" + c.upper() for c in value or ())


def ulimits(value):
    return sorted((u.get("Name"), u.get("Soft") or 0, u.get("Hard") or 0) for u in value or ())


def log_driver(value):
    return (value or {}).get("Name"), plain((value or {}).get("Options"))
