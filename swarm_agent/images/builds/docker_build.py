"""Turns a ``build:`` section, as ``POST /swarm-agent/compose`` returns it, into ``docker build``."""

from __future__ import annotations

import csv
import functools
import io
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO

from swarm_agent.core.objects.json_types import Json
from swarm_agent.images.builds.engine import UserEngine
from swarm_agent.images.builds.errors import BuildFailed, ImageError

BUILD_TIMEOUT_S = 4 * 3600.0
# The flag of each field. A list repeats its flag, and a mapping gives NAME=VALUE.
_FLAGS = {
    "Dockerfile": "--file",
    "Target": "--target",
    "Args": "--build-arg",
    "Labels": "--label",
    "Ssh": "--ssh",
    "CacheFrom": "--cache-from",
    "CacheTo": "--cache-to",
    "NoCache": "--no-cache",
    "NoCacheFilter": "--no-cache-filter",
    "AdditionalContexts": "--build-context",
    "Network": "--network",
    "Pull": "--pull",
    "ShmSize": "--shm-size",
    "ExtraHosts": "--add-host",
    "Isolation": "--isolation",
    "Ulimits": "--ulimit",
    "Entitlements": "--allow",
    "Tags": "--tag",
}
_OTHER_FIELDS = ("Context", "DockerfileInline", "SecretFiles", "SecretVariables")
_NEED_BUILDKIT = ("SecretFiles", "SecretVariables", "Ssh")
_BUILDKIT_IS_DEFAULT = 23  # from this release of the engine on


class ImageBuilder:
    """``variables``: the project's, for secrets. ``output``: receives what ``docker build`` prints."""

    def __init__(self, engine: UserEngine, variables: Mapping[str, str], output: IO[bytes] | int) -> None:
        self._engine = engine
        self._variables = variables
        self._output = output

    @functools.cached_property
    def _buildkit_help(self) -> bytes:
        """The help of ``docker build`` with BuildKit; empty if that is missing or turned off."""
        if self._engine.environment.get("DOCKER_BUILDKIT", "").lower() in ("0", "false"):
            return b""
        done = self._engine.run(["build", "--help"], variables={"DOCKER_BUILDKIT": "1"})
        return done.stdout if b"--secret" in done.stdout else b""

    def _has_plain_builder(self) -> bool:
        """Whether ``docker build`` prefers BuildKit, and leaves its image in the engine, without options."""
        release = re.match(r"\d+", self._engine.info.get("ServerVersion", ""))
        is_recent = release is not None and int(release[0]) >= _BUILDKIT_IS_DEFAULT
        return is_recent and not selects_builder(self._engine.environment)

    def build(self, service: str, options: Json, platform: str, tags: Sequence[str]) -> None:
        """Raises ImageError."""
        if unknown := options.keys() - {*_FLAGS, *_OTHER_FIELDS}:
            raise ImageError(
                f"cannot build {service}: this client is too old for {', '.join(sorted(unknown))}, so "
                "upgrade it"
            )
        # Attestations hold the time of the build, and are not uploaded.
        variables = {"BUILDX_NO_DEFAULT_ATTESTATIONS": "1"}
        words = ["build", f"--platform={platform}", *(f"--tag={tag}" for tag in tags), *_list_flags(options)]
        needs_buildkit = any(options.get(field) for field in _NEED_BUILDKIT)
        # Reading the help takes half as long as an unchanged build.
        if (not self._has_plain_builder() or needs_buildkit) and self._buildkit_help:
            variables["DOCKER_BUILDKIT"] = "1"
            if b"--load" in self._buildkit_help:  # a builder in a container would keep the image to itself
                words.append("--load")
        elif needs_buildkit:
            raise ImageError(
                f"cannot build {service}: secrets and ssh need BuildKit; install Docker's buildx"
            )
        for name, path in options.get("SecretFiles", {}).items():
            words.append(f"--secret={_join_csv(f'id={name}', f'src={path}')}")
        for number, (name, variable) in enumerate(options.get("SecretVariables", {}).items()):
            # Under a name of ours, so that a project's variable cannot configure the docker command.
            variables[f"SWARM_BUILD_SECRET_{number}"] = self._variables[variable]
            words.append(f"--secret={_join_csv(f'id={name}', f'env=SWARM_BUILD_SECRET_{number}')}")
        inline = options.get("DockerfileInline", "")
        done = self._engine.run(
            [*words, *(["--file=-"] if inline else []), "--", options["Context"]],
            BUILD_TIMEOUT_S,
            variables=variables,
            stdin=inline.encode(),
            stdout=self._output,
            stderr=self._output,
        )
        if done.returncode:
            raise BuildFailed(
                f"the build of {service} for {platform} failed with exit code {done.returncode}; "
                "nothing was changed in the swarm"
            )


def selects_builder(environment: Mapping[str, str]) -> bool:
    """Whether ``docker build`` may use a builder other than the engine's own."""
    try:
        folder = environment.get("DOCKER_CONFIG") or Path(environment.get("HOME") or Path.home(), ".docker")
        aliases = json.loads(Path(folder, "config.json").read_bytes()).get("aliases")
    except FileNotFoundError:
        aliases = None
    except (OSError, ValueError, AttributeError, RuntimeError):
        return True
    return bool(aliases or environment.get("BUILDX_BUILDER"))


def _list_flags(options: Json) -> Iterator[str]:
    for field, flag in _FLAGS.items():
        value = options.get(field)
        if value is True:
            yield flag
        elif isinstance(value, dict):
            yield from (f"{flag}={name}={text}" for name, text in value.items())
        elif isinstance(value, list):
            yield from (f"{flag}={text}" for text in value)
        elif value:
            yield f"{flag}={value}"


def _join_csv(*fields: str) -> str:
    line = io.StringIO()
    csv.writer(line).writerow(fields)
    return line.getvalue().removesuffix("\r\n")
