"""Collects the host paths and devices of Compose services. ``api.preparation.stack_paths`` applies them."""

from __future__ import annotations

from swarm_agent.core.objects.labels.host_paths import build_device, normalise_source, split_device
from swarm_agent.core.objects.spec.socket_mounts import USUAL_SOCKETS, normalise_path
from swarm_agent.stacks.compose.fields import ComposeFields

_NEVER_CREATED = ("/dev/", "/proc/", "/sys/")


def note_bind(service: ComposeFields, source: str) -> None:
    """Have the tasks placed where a bind mount's source is, and have it created if no node has it."""
    try:
        path = normalise_source(source)
    except ValueError:
        return  # it stays a plain bind mount, which the engine checks
    # The node expands templates and chooses the socket.
    if "{{" not in path and normalise_path(path) not in USUAL_SOCKETS:
        create = not path.startswith(_NEVER_CREATED) and not path.endswith(".sock")
        service.reading.host_paths.setdefault(service.path, {})[path] = create


def note_devices(service: ComposeFields) -> None:
    """Read ``devices``. An entry that cannot be mapped is only a warning, because such files deploy."""
    devices = {}
    for entry in service.list_mixed("devices"):
        if isinstance(entry, str):
            parts = split_device(entry)
        else:
            parts = [entry.text(key) or "" for key in ("source", "target", "permissions")]
            entry.ignore(
                **dict.fromkeys(
                    entry.others(), "a device may have only the fields source, target and permissions"
                )
            )
        try:
            device = build_device(*parts)
        except ValueError as err:
            service.warn("devices", f"an entry is not mapped: {err}; write /dev/NAME[:TARGET][:rwm]")
        else:
            devices[device.target] = device  # a later file overrides an earlier one
    if devices:
        service.reading.devices[service.path] = tuple(devices.values())
