# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: read pip's settings without pip, which hosts do not have."""

from __future__ import annotations

import configparser
import os
import sys
from collections.abc import Mapping
from pathlib import Path

PYPI = "https://pypi.org/simple"


def _list_files() -> list[str]:
    """Return pip's configuration files. A later one overrides an earlier one."""
    named = os.environ.get("PIP_CONFIG_FILE", "")
    if named == os.devnull:
        return []
    system = os.environ.get("XDG_CONFIG_DIRS", "/etc/xdg").split(":")
    user = ["~/.pip", os.environ.get("XDG_CONFIG_HOME", "~/.config") + "/pip"]
    folders = [*(f"{folder}/pip" for folder in system), "/etc", "/Library/Application Support/pip"]
    if not Path(named).is_file():
        folders += [*user, "~/Library/Application Support/pip"]
    paths = [f"{folder}/pip.conf" for folder in [*folders, sys.prefix]]
    return [*map(os.path.expanduser, paths), named]


def read() -> dict[str, str]:
    """Return the settings by name, such as ``index-url``. An invalid file counts as ``no-index``."""
    sections: dict[str, dict[str, str]] = {"global": {}, "install": {}, "download": {}}
    for path in _list_files():
        parser = configparser.RawConfigParser()
        try:
            parser.read(path, encoding="utf-8")
        except (configparser.Error, UnicodeError):
            return {"no-index": "true"}
        for name in filter(parser.has_section, sections):
            sections[name].update((key.replace("_", "-"), value) for key, value in parser.items(name))
    variables = {
        name[4:].lower().replace("_", "-"): value
        for name, value in os.environ.items()
        if name.startswith("PIP_")
    }
    bundles = (os.environ.get(name) for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE"))
    layers = [{"cert": next(filter(None, bundles), "")}, *sections.values(), variables]
    return {key: value for layer in layers for key, value in layer.items() if value}


def is_offline(settings: Mapping[str, str]) -> bool:
    return settings.get("no-index", "0").lower() not in ("0", "false", "no", "off", "n", "f")


def names_index(settings: Mapping[str, str]) -> bool:
    return "index-url" in settings or "extra-index-url" in settings


def list_indexes(settings: Mapping[str, str]) -> list[str]:
    """Return the URLs of the indexes that pip would contact."""
    urls = [settings.get("index-url", PYPI), *settings.get("extra-index-url", "").split()]
    return [url for url in urls if url.startswith(("https://", "http://")) and not is_offline(settings)]
