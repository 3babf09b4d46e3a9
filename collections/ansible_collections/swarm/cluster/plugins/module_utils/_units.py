# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: convert quantities as people write them to the API's units."""

from __future__ import annotations

import re

from ansible.module_utils.common.warnings import warn
from ansible_collections.swarm.cluster.plugins.module_utils._shared.durations import parse_duration
from ansible_collections.swarm.cluster.plugins.module_utils._shared.sizes import parse_size


class Invalid(Exception):
    """An option's value is invalid. ``path`` names the option as the user wrote it."""

    def __init__(self, path, message):
        super().__init__("%s: %s" % (path, message))
        self.path = path


def nanoseconds(value, path):
    """``1m30s``, ``500ms`` or a bare number of seconds."""
    text = str(value).strip()
    try:
        return parse_duration(text + "s" if re.fullmatch(r"\d+(\.\d+)?", text) else text)
    except ValueError as error:
        raise Invalid(path, str(error)) from None


def size(value, path):
    """``512M``, ``64MiB`` or a bare number of bytes; K, M and G are powers of 1024, as Docker reads them."""
    try:
        return parse_size(str(value).strip(), round)
    except ValueError as error:
        raise Invalid(path, str(error)) from None


def nano_cpus(value, path):
    try:
        nano = round(float(value) * 10**9)
    except ValueError:
        raise Invalid(path, "%r is not a number of CPUs; write it like 0.5" % value) from None
    if nano < 10**6:
        raise Invalid(path, "%s CPUs is less than the minimum, 0.001" % value)
    return nano


def permissions(value, path):
    """``"0400"``; or a number, which YAML has read as octal already."""
    try:
        bits = int(value, 8) if isinstance(value, str) else int(value)
    except (TypeError, ValueError):
        bits = -1
    if not 0 <= bits <= 0o7777:
        raise Invalid(path, '%r is not an octal number of permissions; write it like "0400"' % (value,))
    return bits


def text(value, path):
    """A string. YAML's booleans and empty values are refused, because their original spelling is lost. Decimal numbers cause a warning."""
    if isinstance(value, bool) or value is None:
        raise Invalid(path, "put the value in quotes: YAML reads it as %s" % {None: "nothing"}.get(value, str(value).lower()))
    if isinstance(value, (dict, list)):
        raise Invalid(path, "must be a single value, not a %s" % ("mapping" if isinstance(value, dict) else "list"))
    warn_if_unquoted(value, path)
    return str(value)


def warn_if_unquoted(value, path, kinds=(float,)):
    """Warn about values, also in lists and mappings, that become text after YAML has dropped their spelling. A value may be secret."""
    if isinstance(value, (dict, list)):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            warn_if_unquoted(inner, ("%s.%s" if isinstance(value, dict) else "%s[%d]") % (path, key), kinds)
    elif isinstance(value, kinds):
        change = "a boolean, so yes becomes True" if isinstance(value, bool) else "a number, so 1.10 becomes 1.1"
        warn_about_value(path, "put the value in quotes: YAML reads it as " + change)


def warn_about_value(path, problem):
    warn("%s: %s" % (path, problem))


def text_map(value, path):
    return {str(k): text(v, "%s.%s" % (path, k)) for k, v in value.items()}
