"""Describes the data that a change would leave behind, how to copy it, and how to confirm that. Pure."""

from __future__ import annotations

import csv
import io
import posixpath
import shlex
from collections.abc import Mapping, Sequence

from swarm_agent.core.control.left_data.comparison import DataLocation, LeftFolder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.labels import host_paths
from swarm_agent.core.objects.labels.options import LEAVE_DATA
from swarm_agent.core.objects.notices import Notice
from swarm_agent.core.objects.remedies import SetLabel
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import TEMPLATED, classify_mount, describe_data, is_directory
from swarm_agent.core.store import View

_MAX_SHOWN = 4  # volumes that get a command of their own
_COPY_IMAGE = "debian:12"
_COPY_LIMITS = (
    " Copying fails if the target has files already. For another major version of a database, dump and load"
    " its data instead."
)


def describe(view: View, service: Service, left: Mapping[int, Sequence[LeftFolder]]) -> Notice:
    """Return a text that can follow "because". ``left``: by slot."""
    distinct: dict[tuple[str, str], tuple[int, LeftFolder]] = {}
    for slot, found in left.items():
        for one in found:
            distinct.setdefault((one.old.source, str(one.path)), (slot, one))
    shown = list(distinct.values())[:_MAX_SHOWN]
    facts = "; ".join(_describe_loss(one) for _, one in shown)
    more = f"; the same applies to {len(distinct) - len(shown)} more" if len(distinct) > len(shown) else ""
    copies = [_describe_copy(view, service, slot, one.old, one.new) for slot, one in shown if one.new]
    stop = shlex.join(("swarmctl", "stop", service.spec.name or ""))
    copying = f" To take the data along, run `{stop}`, then {', then '.join(copies)}." if copies else ""
    copying += _COPY_LIMITS if copies else ""
    value = host_paths.format_names(source for source, _ in distinct)
    is_spent = service.spec.labels.get(LEAVE_DATA) == value
    renewal = f"remove the label {LEAVE_DATA}, which has confirmed an earlier change. Then " * is_spent
    label = SetLabel(service.spec.name or "", LEAVE_DATA, value, service.spec.labels.get(STACK_LABEL, ""))
    text = (
        f"the change would leave data behind: {facts}{more}. If that is a mistake, revert the change."
        f"{copying} To confirm the change, {renewal}{label}"
    )
    return Notice(text, Cause.LEAVES_DATA, label)


def _describe_loss(left: LeftFolder) -> str:
    data = f"{describe_data(left.old.source)} has the data of {left.path}"
    if left.new is None:
        return f"{data}, and would no longer be used"
    other = "another folder of it" if left.new.source == left.old.source else describe_data(left.new.source)
    return f"{data}, and {other} would replace it"


def _describe_copy(view: View, service: Service, slot: int, old: DataLocation, new: DataLocation) -> str:
    where = " and ".join(_list_hosts(view, service, slot, old.source)) or "the host that has the data"
    steps = f"`{shlex.join(_build_copy(old, new))}` on {where}"
    if TEMPLATED in old.source + new.source:
        steps += ", with that host's values in place of the templates"
    if classify_mount(new.mount).digest:  # its options may include a password
        steps += f', once you have created volume "{new.source}" there with its driver and options'
    return steps


def _list_hosts(view: View, service: Service, slot: int, source: str) -> list[str]:
    """Return the hosts of the claims on a volume, or else those on which the slot's tasks have last run."""
    claims = (one for one in view.volume_claims.by("volume", source) if one.service == service.spec.name)
    if hosts := {one.current.hostname for one in claims if not one.retired}:
        return sorted(hosts)
    ran = (one for one in view.tasks.by("service", service.id) if one.slot == slot and one.status.started_at)
    last = {one.slot_key: view.nodes.get(one.node_id) for one in sorted(ran, key=lambda t: t.created_at)}
    return sorted(node.description.hostname for node in last.values() if node)


def _build_copy(old: DataLocation, new: DataLocation) -> list[str]:
    """Return the command. It fails if the target has files, which may be another service's or older data."""
    if is_directory(old.source) and is_directory(new.source):  # both may be files
        return ["sudo", "sh", "-c", _build_script(f"{old.source}/{old.folder}", f"{new.source}/{new.folder}")]
    mounts = (*_format_mount(old.source, "/from", "ro"), *_format_mount(new.source, "/to"))
    script = _build_script(f"/from/{old.folder}", f"/to/{new.folder}")
    return ["docker", "run", "--rm", *mounts, _COPY_IMAGE, "sh", "-c", script]


def _build_script(origin: str, target: str) -> str:
    """``cp -T`` also gives the target the owner and the mode of the origin."""
    origin, target = posixpath.normpath(origin), posixpath.normpath(target)
    listing, parent = shlex.join(("ls", "-A", target)), posixpath.dirname(target)
    steps = [] if parent == "/" else [shlex.join(("mkdir", "-p", parent))]
    steps += f"! {listing} 2>/dev/null | grep -vx lost+found", shlex.join(("cp", "-aT", origin, target))
    return " && ".join(steps)


def _format_mount(source: str, target: str, *flags: str) -> tuple[str, str]:
    """Prefer ``-v``, which creates a missing host directory, but cannot name one with a colon."""
    if not (is_directory(source) and ":" in source):
        return "-v", ":".join((source, target, *flags))
    fields = io.StringIO()
    csv.writer(fields, lineterminator="").writerow(("type=bind", f"src={source}", f"dst={target}", *flags))
    return "--mount", fields.getvalue()
