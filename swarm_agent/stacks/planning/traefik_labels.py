"""Suggests the labels of the built-in proxy that correspond to a service's Traefik labels. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping

from swarm_agent.core.objects.labels.http_routes import MAX_SERVICE_ROUTES, PREFIX

_MAX_VALUE = 1000
_MATCHER = re.compile(r"(?<![!\w])(Host|PathPrefix)\(([^()]*)\)")
_MIDDLEWARES = {
    "basicauth": ("auth", "secret:HTPASSWD_SECRET"),  # the original has password hashes
    "compress": ("compress", "true"),
    "stripprefix": ("strip-path", "true"),
}

_Section = dict[str, dict[str, str]]  # the settings of each router, service or middleware


def suggest_labels(labels: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Return our labels, with placeholders in capitals, and the parts that they do not cover."""
    routers, services, middlewares = (
        _parse_section(labels, s) for s in ("routers", "services", "middlewares")
    )
    routes: dict[tuple[str, str], dict[str, str]] = {}  # routers for HTTP and HTTPS often share a rule
    missing = []
    for name, router in sorted(routers.items())[:MAX_SERVICE_ROUTES]:
        rule = router.get("rule", "")
        hosts, paths = _list_arguments(rule, "Host"), _list_arguments(rule, "PathPrefix")
        if not hosts or len(paths) > 1 or _MATCHER.sub("", rule).strip(" &|()"):
            missing.append(f"the rule of router {name}")
            continue
        key = ",".join(hosts), "".join(paths).rstrip("/")
        route = routes.setdefault(key, {"hosts": key[0], "path": key[1], "port": "PORT"})
        default = next(iter(services)) if len(services) == 1 else ""
        service = services.get(_strip_provider(router.get("service", default)), {})
        for ours, theirs in (("port", "port"), ("protocol", "scheme")):
            route[ours] = service.get(f"loadbalancer.server.{theirs}", route.get(ours, ""))
        for used in filter(None, map(_strip_provider, router.get("middlewares", "").split(","))):
            translated = _translate_middleware(middlewares.get(used, {}))
            route |= translated or {}
            if translated is None:
                missing.append(f"middleware {used}")
    suggested = {
        f"{PREFIX}route{number}.{label}" if number > 1 else PREFIX + label: value
        for number, route in enumerate(sorted(routes.values(), key=lambda one: one["path"]), 1)
        for label, value in route.items()
        if value
    }
    missing += [f"the routers beyond {MAX_SERVICE_ROUTES}"] if len(routers) > MAX_SERVICE_ROUTES else []
    return suggested, list(dict.fromkeys(missing))


def _parse_section(labels: Mapping[str, str], section: str) -> _Section:
    found: _Section = {}
    for label, value in labels.items():
        if match := re.fullmatch(rf"traefik\.http\.{section}\.([\w-]{{1,100}})\.(.+)", label.lower()):
            text = " ".join(value.split()) if len(value) <= _MAX_VALUE else "..."
            found.setdefault(match[1], {})[match[2]] = text if text.isprintable() else "..."
    return found


def _list_arguments(rule: str, matcher: str) -> list[str]:
    lists = (arguments for name, arguments in _MATCHER.findall(rule) if name == matcher)
    return list(dict.fromkeys(re.findall(r'[^`", ]+', ",".join(lists))))


def _strip_provider(name: str) -> str:
    return name.strip().lower().partition("@")[0]


def _translate_middleware(settings: Mapping[str, str]) -> dict[str, str] | None:
    for key, value in settings.items():
        kind = key.partition(".")[0]
        if key in ("ipallowlist.sourcerange", "ipwhitelist.sourcerange"):
            return {"allow": value.replace(" ", "")}
        if kind in _MIDDLEWARES:
            return dict([_MIDDLEWARES[kind]])
        if kind == "redirectscheme":  # the proxy always redirects to HTTPS
            return {}
        if kind == "redirectregex":
            return {"redirect-from": "OTHER_HOSTS"}
    return None
