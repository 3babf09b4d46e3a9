"""Turns the secrets of a volume backup into restic's environment. Errors never quote a secret. Pure."""

from __future__ import annotations

import codecs
import re
from collections.abc import Mapping
from urllib.parse import quote

_PREFIXES = ("AWS_", "AZURE_", "B2_", "GOOGLE_", "MINIO_", "OS_", "ST_", "RCLONE_", "RESTIC_")
_NAMES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "GOMAXPROCS", "GOGC", "TMPDIR")
_RESERVED = ("RESTIC_PASSWORD", "RESTIC_REPOSITORY")
_ASSIGNMENT = re.compile(r"(?:export\s+)?(\w+)=(['\"]?)(.*)\2", re.ASCII)
_COMMENTED = re.compile(r"""(?:export\s+)?(\w+)\s*=(?:\s*(['"]))?(.*?)(?(2)\2)(?:(?<!\s)\s+#.*)?""", re.ASCII)
_SENSITIVE = re.compile("KEY|PASS|SECRET|TOKEN|SAS")
_RECOGNIZABLE = 8  # characters of a truncated secret


def parse_password(data: bytes) -> str:
    """Strip whitespace, as restic's --password-file does. Raises ValueError."""
    if password := _decode(data).strip():
        return password
    raise ValueError("the password is empty")


def parse_variables(data: bytes) -> dict[str, str]:
    """Parse NAME=VALUE lines, without comments and the spaces around a value. Raises ValueError.

    Unlike in Compose's env files, dollar signs and backslashes are ordinary characters.
    """
    try:
        return _parse_lines(re.split(r"\r\n?|\n", _decode(data)), _COMMENTED)
    except ValueError:
        if literal := parse_literally(data):
            return literal
        raise


def parse_literally(data: bytes) -> dict[str, str]:
    """Take the rest of each line as its value, which a password may need. Return nothing if that fails."""
    try:
        return _parse_lines(_decode(data).split("\n"), _ASSIGNMENT)
    except ValueError:
        return {}


def _parse_lines(lines: list[str], assignment: re.Pattern[str]) -> dict[str, str]:
    found = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line or line.startswith("#"):
            continue
        match = assignment.fullmatch(line)
        if match is None:
            raise ValueError(f"line {number} is not NAME=VALUE")
        if match[1].startswith(_RESERVED):
            raise ValueError(
                f"line {number} sets the repository or its password: use the backup labels for those"
            )
        if not match[1].startswith(_PREFIXES) and match[1].upper() not in _NAMES:
            supported = ", ".join((*(f"{prefix}*" for prefix in _PREFIXES), *_NAMES))
            raise ValueError(f"line {number} sets an unsupported variable: use {supported}")
        found[match[1]] = match[3] if match[2] or assignment is _ASSIGNMENT else match[3].strip()
    return found


def _decode(data: bytes) -> str:
    """Unlike ``decode_text``, keep line ends, which can be part of a password."""
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16" if is_wide else "utf-8-sig", errors="replace")
    if "\0" in text or "\ufffd" in text:
        raise ValueError("it is not UTF-8 text")
    return text


def locate_repository(base: str, volume: str) -> str:
    """Each volume has a repository of its own, so that pruning one never locks out another."""
    if base.startswith("b2:") and base.count(":") == 1:
        base += ":"
    return base + volume if base.endswith((":", "/")) else f"{base}/{volume}"


def build_environment(location: str, password: str, variables: Mapping[str, str]) -> dict[str, str]:
    if location.startswith("rest:") and "RESTIC_REST_USERNAME" in variables:  # restic 0.14 needs them here
        login = (quote(variables.get(f"RESTIC_REST_{key}", ""), safe="") for key in ("USERNAME", "PASSWORD"))
        location = re.sub("://([^/@]*@)?", f"://{':'.join(login)}@", location, count=1)
    return {**variables, "RESTIC_REPOSITORY": location, "RESTIC_PASSWORD": password}


def redact(text: str, environment: Mapping[str, str]) -> str:
    values = {value for name, value in environment.items() if value and _SENSITIVE.search(name)}
    for value in sorted(values | {quote(value, safe="") for value in values}, key=len, reverse=True):
        for length in range(len(value), min(len(value), _RECOGNIZABLE) - 1, -1):
            text = text.replace(value[:length], "***")
    return re.sub(r"(://[^/\s:@]*):[^/\s]*@", r"\1:***@", text)
