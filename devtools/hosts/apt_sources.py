"""Find the Debian mirror and the proxy that this machine's apt uses.

1. A source counts if it offers ``main`` of a Debian release over HTTP, and has no key but Debian's.
2. A mirror that also has the release's updates is preferred, because vendors' repositories have none.
3. A machine without such a source, such as Ubuntu, gets Debian's default mirrors.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from devtools.hosts.shell import run

DEBIAN_KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
PROXY_VARIABLES = ("http_proxy", "https_proxy", "no_proxy")
_DEFAULT_MIRRORS = ("http://deb.debian.org/debian", "http://deb.debian.org/debian-security")
_SUITE = re.compile(
    r"(bullseye|bookworm|trixie|forky|duke|sid)(-updates|-security)?|(stable|testing)-updates"
)
_LINE = re.compile(r"^\s*deb\s+(?:\[(.*?)\]\s*)?(\S+)\s+(\S+)([^#\n]*)", re.MULTILINE)


@dataclass(frozen=True)
class AptSource:
    uri: str
    suite: str
    components: tuple[str, ...]
    key: str


def _parse_list(text: str) -> Iterator[AptSource]:
    for options, uri, suite, components in _LINE.findall(text):
        yield AptSource(uri, suite, tuple(components.split()), options.partition("signed-by=")[2])


def _parse_stanzas(text: str) -> Iterator[AptSource]:
    for stanza in re.split(r"\n\s*\n", text):
        pairs = re.findall(r"^([\w-]+):(.*(?:\n[ \t].*)*)", stanza, re.MULTILINE)
        fields = {name.lower(): value.split() for name, value in pairs}
        if "deb" in fields.get("types", ()) and fields.get("enabled") != ["no"]:
            components, key = tuple(fields.get("components", ())), " ".join(fields.get("signed-by", ()))
            for uri in fields.get("uris", ()):
                yield from (AptSource(uri, suite, components, key) for suite in fields.get("suites", ()))


def _read_text(path: Path) -> str:
    """Return nothing for a missing file, or for one with a password that only root may read."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def read_sources(directory: Path) -> list[AptSource]:
    parts = directory / "sources.list.d"
    found = list(_parse_list(_read_text(directory / "sources.list")))
    for path in sorted(parts.glob("*"), key=lambda path: (path.stem != "debian", path)):
        if parse := {".list": _parse_list, ".sources": _parse_stanzas}.get(path.suffix):
            found += parse(_read_text(path))
    return found


def _resolve(uri: str) -> str:
    """Return the first mirror of a list, as Debian's cloud images have one. Other URIs stay as they are."""
    if not uri.startswith("mirror+file:"):
        return uri
    listed = _read_text(Path("/" + uri.removeprefix("mirror+file:").lstrip("/")))
    return next(iter(re.findall(r"^http\S+", listed, re.MULTILINE)), "")


def choose_mirrors(sources: Sequence[AptSource]) -> tuple[str, str]:
    """Return the main archive and that of security updates, which is empty if the machine uses none."""
    usable = [
        (_resolve(source.uri), source.suite)
        for source in sources
        if _SUITE.fullmatch(source.suite)
        and "main" in source.components
        and (not source.key or "debian-archive" in source.key)
    ]
    usable = [(uri, suite) for uri, suite in usable if uri.startswith(("http://", "https://"))]
    security = [uri for uri, suite in usable if suite.endswith("-security")]
    main = [uri for uri, suite in usable if suite.endswith("-updates")]
    main += [uri for uri, suite in usable if "-" not in suite]
    return (main[0], security[0] if security else "") if main else _DEFAULT_MIRRORS


def read_proxies() -> dict[str, str]:
    """Return apt's proxies as environment variables, for an apt in a container."""
    if not shutil.which("apt-config"):
        return {}
    settings = run(
        ["apt-config", "dump", "Acquire::http::Proxy", "Acquire::https::Proxy"], check=False
    ).stdout
    return {f"{scheme}_proxy": url for scheme, url in re.findall(r'::(https?)::Proxy "(http.+)";', settings)}
