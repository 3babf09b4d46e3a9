"""What an image's configuration adds to the spec of a service. Pure."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from swarm_agent.core.objects.base import Part


class ImageFacts(Part, frozen=True, kw_only=True):
    """``volumes``: the sorted paths of its ``VOLUME`` instructions. ``env``: lines of ``NAME=value``."""

    volumes: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    entrypoint: tuple[str, ...] = ()
    cmd: tuple[str, ...] = ()
    has_healthcheck: bool = False
    workdir: str = ""

    def build_config(self) -> dict[str, tuple[str, ...] | str]:
        """Return the facts under the keys of an image's ``Config``."""
        return {
            "Env": self.env,
            "Entrypoint": self.entrypoint,
            "Cmd": self.cmd,
            "Volumes": self.volumes,
            "WorkingDir": self.workdir,
        }


class _Healthcheck(msgspec.Struct, frozen=True, rename="pascal"):
    test: tuple[str, ...] | None = None


class _Execution(msgspec.Struct, frozen=True, rename="pascal"):
    volumes: dict[str, object] | None = None
    env: tuple[str, ...] | None = None
    entrypoint: tuple[str, ...] | str | None = None
    cmd: tuple[str, ...] | str | None = None
    healthcheck: _Healthcheck | None = None
    working_dir: str | None = None


def parse_facts(config: object) -> ImageFacts:
    """Read ``Config`` of an inspected image, or ``config`` of a stored one. Raises ValidationError."""
    found = msgspec.convert(config or {}, _Execution)
    test = (found.healthcheck and found.healthcheck.test) or ("NONE",)
    return ImageFacts(
        volumes=tuple(sorted(found.volumes or ())),
        env=found.env or (),
        entrypoint=_to_words(found.entrypoint),
        cmd=_to_words(found.cmd),
        has_healthcheck=test[0] != "NONE",
        workdir=found.working_dir or "",
    )


def _to_words(value: tuple[str, ...] | str | None) -> tuple[str, ...]:
    return (value,) if isinstance(value, str) else value or ()


def merge_facts(variants: Sequence[ImageFacts]) -> ImageFacts | None:
    """Return the first variant of an image with the volumes of all, because a task may run any of them."""
    if not variants:
        return None
    volumes = tuple(sorted({path for one in variants for path in one.volumes}))
    return msgspec.structs.replace(variants[0], volumes=volumes)
