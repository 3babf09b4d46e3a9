"""Formats resource quantities for people. An unknown quantity is a dash."""

from __future__ import annotations


def format_bytes(size: float | None) -> str:
    """Binary units with about three digits, such as ``1.25 GiB``."""
    if size is None:
        return "-"
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size < 999.5:
            return f"{size:.3g} {unit}"
        size /= 1024
    return f"{round(size, 2):g} TiB"


def format_rate(bytes_per_second: float | None) -> str:
    return "-" if bytes_per_second is None else f"{format_bytes(bytes_per_second)}/s"


def format_cores(cores: float | None) -> str:
    return "-" if cores is None else f"{cores:.2f}"


def format_shrinking(id_: str, size: int, former_id: str, former_size: int) -> str:
    """Compare two backups. If the totals are similar, a dump has shrunk beside the volume's other files."""
    if size * 10 >= former_size:
        return f"the dump in backup {id_} has less than a tenth of its size in backup {former_id}"
    return (
        f"backup {id_} has only {format_bytes(size)}, but the earlier backup {former_id} had "
        f"{format_bytes(former_size)}"
    )
