"""Finds the settings with which no engine of the swarm would start a service's tasks.

Our clients have them refused. Docker Swarm accepts these specs, so for its clients they fail only on a node.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.container_checks import SMALLEST_MEMORY
from swarm_agent.core.objects.spec.engine_needs import find_need, is_older
from swarm_agent.core.objects.spec.specs import DriverSpec, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Node

# Of json-file and local. Engines also take the options of their cache, which begin with "cache-".
_FILE_OPTIONS = re.compile(
    "max-file|max-size|compress|labels|labels-regex|env|env-regex|tag|mode|max-buffer-size|cache-.+"
)
_LOG_VALUES = {
    "max-size": (r"(?i)[0-9]+(\.[0-9]*)? ?[kmgtp]?i?b?|-1", "a size such as 10m"),
    "max-file": (r"\+?0*[1-9][0-9]*", "a number above 0"),
    "mode": ("|blocking|non-blocking", "blocking or non-blocking"),
}


def describe_obstacle(spec: ServiceSpec, deployed: ServiceSpec | None, nodes: Collection[Node]) -> str:
    """Return the first new obstacle and its alternative; "" if there is none.

    One that the service is deployed with does not count, so that it can still be scaled or stopped.
    """
    known = _list_obstacles(deployed.task_template, nodes) if deployed else []
    new = [one for one in _list_obstacles(spec.task_template, nodes) if one not in known]
    return f"no task would start: {new[0]}" if new else ""


def _list_obstacles(template: TaskTemplate, nodes: Collection[Node]) -> list[str]:
    return [*_check_engines(template, nodes), *_check_container(template)]


def _check_engines(template: TaskTemplate, nodes: Iterable[Node]) -> Iterator[str]:
    need = find_need(template)
    eligible = (
        [one for one in nodes if node_matches(defaults.constraints(template), one)] if need.what else []
    )
    if eligible and all(is_older(one.description.engine_version, need.release) for one in eligible):
        yield f"{need.what} needs Engine {need.release}: upgrade a node's engine, or {need.alternative}"


def _check_container(template: TaskTemplate) -> Iterator[str]:
    limits = template.resources and template.resources.limits
    if limits and 0 < (limits.memory_bytes or 0) < SMALLEST_MEMORY:
        yield "engines refuse memory limits below 6 MiB"
    if any(network.target == "host" for network in template.networks or ()):
        for name in defaults.container(template).sysctls or ():
            if name.startswith("net."):
                yield f"sysctl {name} belongs to the host's network: set it on the hosts instead"
    if template.log_driver is not None and template.log_driver.name in ("json-file", "local"):
        yield from _check_log_options(template.log_driver)


def _check_log_options(driver: DriverSpec) -> Iterator[str]:
    for key, value in (driver.options or {}).items():
        pattern, expected = _LOG_VALUES.get(key, ("(?s).*", ""))
        if not _FILE_OPTIONS.fullmatch(key):
            yield f"the log driver {driver.name} has no option {key}: remove it"
        elif not re.fullmatch(pattern, value):
            yield f"the log option {key} must be {expected}"
