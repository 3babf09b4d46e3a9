"""Decides which counts of work are regressions. Pure.

1. A figure may be at most 5% above its record. Counts depend on Python's version, so others skip this rule.
2. Only the paths in ``LINEAR`` may grow with the number of services, and only linearly.
"""

SIZES = (2, 8, 26)  # numbers of services
TOLERANCE = 1.05
LINEAR = ("idle", "list", "page", "node label")  # a node's labels concern the placement of every volume


def list_rises(figures, recorded):
    """Yield a message for each figure that breaks rule 1, or that only one side has."""
    for name in sorted(figures.keys() | recorded.keys()):
        now, before = figures.get(name), recorded.get(name)
        if now is None or before is None:
            yield f"{name} is not {'measured any more' if now is None else 'recorded'}"
        elif now > before * TOLERANCE:
            yield f"{name} has risen from {before} to {now}"


def list_falls(figures, recorded):
    for name, now in figures.items():
        if now * TOLERANCE < recorded.get(name, 0):
            yield f"{name} has fallen from {recorded[name]} to {now}"


def list_growths(calls):
    """Yield a message for each path that breaks rule 2. ``calls``: by path, a count for each of ``SIZES``."""
    few, some, many = SIZES
    for name, (small, medium, large) in calls.items():
        is_linear = name.partition(": ")[2].startswith(LINEAR)
        each = max(0, medium - small) / (some - few) if is_linear else 0
        expected = medium + each * (many - some) if is_linear else max(small, medium)
        if large > expected * TOLERANCE:
            how = "faster than" if is_linear else "with"
            yield f"{name} grows {how} the services: {small}, {medium} and {large} calls for {SIZES}"
