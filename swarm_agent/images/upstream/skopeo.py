"""Downloads from a registry with skopeo, using the engine's mirrors, proxies and insecure registries."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import ipaddress
import os
import re
import shutil
import socket
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import UNDECODABLE, Unavailable
from swarm_agent.core.objects.registries import HUB, registry_of
from swarm_agent.core.system import syscalls
from swarm_agent.core.system.programs import DIES_WITH_AGENT, build_minimal_environment, run_program

MAX_CAUSE = 400
_PROXIES = {"HTTP_PROXY": "HttpProxy", "HTTPS_PROXY": "HttpsProxy", "NO_PROXY": "NoProxy"}


class RegistrySource(NamedTuple):
    """One way to reach a repository. ``login``: an X-Registry-Auth header, or ""."""

    repository: str
    login: str
    insecure: bool


class _Credentials(msgspec.Struct):
    username: str = ""
    password: str = ""
    auth: str = ""
    identitytoken: str = ""


async def read_engine_info(engine_socket: str) -> Mapping[str, Any]:
    engine = EngineClient(engine_socket)
    try:
        info: Mapping[str, Any] = await engine.call("GET", "/info")
        return info
    finally:
        await engine.close()


async def list_sources(name: str, logins: Sequence[str], info: Mapping[str, Any]) -> list[RegistrySource]:
    """Return the sources of a repository in the order in which the engine tries them. ``info``: its own."""
    config = info.get("RegistryConfig") or {}
    registry, _, path = name.partition("/")
    sources = []
    for url in map(urlsplit, (config.get("Mirrors") or ()) if registry == HUB else ()):
        insecure = url.scheme == "http" or await _is_insecure(url.netloc, config)
        sources.append(RegistrySource(f"{url.netloc}{url.path.rstrip('/')}/{path}", "", insecure))
    insecure = await _is_insecure(registry, config)
    return sources + [RegistrySource(name, login, insecure) for login in logins or ("",)]


async def _is_insecure(registry: str, config: Mapping[str, Any]) -> bool:
    if known := (config.get("IndexConfigs") or {}).get(registry):
        return not known.get("Secure", True)
    subnets = [ipaddress.ip_network(one, strict=False) for one in config.get("InsecureRegistryCIDRs") or ()]
    if not subnets:
        return False
    try:
        host = urlsplit(f"//{registry}").hostname
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, ValueError):  # only a proxy may be able to resolve it
        return False
    return any(ipaddress.ip_address(entry[4][0]) in subnet for entry in found for subnet in subnets)


def parse_login(login: str) -> tuple[str, str]:
    """Return the base64 of ``user:password`` and the identity token of an X-Registry-Auth header."""
    try:
        given = msgspec.json.decode(base64.urlsafe_b64decode(login + "=="), type=_Credentials)
    except (ValueError, *UNDECODABLE):  # the engine ignores such a header too
        given = _Credentials()
    if given == _Credentials():
        return "", ""
    auth = given.auth or base64.b64encode(f"{given.username}:{given.password}".encode()).decode()
    return auth, given.identitytoken


def list_proxies(info: Mapping[str, Any]) -> dict[str, str]:
    """The engine masks the password of a proxy, so the agent's own variables take precedence."""
    proxies = {
        name: os.environ.get(name) or os.environ.get(name.lower()) or info.get(key)
        for name, key in _PROXIES.items()
    }
    return {name: value for name, value in proxies.items() if value}


def build_auth_file(source: RegistrySource) -> bytes:
    auth, identity_token = parse_login(source.login)
    if not auth:
        return b'{"auths": {}}'
    entry = {"auth": auth, "identitytoken": identity_token}
    return msgspec.json.encode({"auths": {registry_of(source.repository): entry}})


class Skopeo:
    """Its methods raise SwarmError, and have no deadline of their own. Cancelling one kills the program."""

    def __init__(self, source: RegistrySource, info: Mapping[str, Any]) -> None:
        self._source = source
        self._environment = list_proxies(info)

    async def read_manifest(self, digest: str) -> bytes:
        with _memory_file(b"") as output:
            await self._run(["inspect", "--raw"], "", digest, stdout=output)
            return os.pread(output, limits.IMAGE_DOCUMENT + 1, 0)

    async def download(self, digest: str, folder: Path) -> None:
        """Write one manifest as ``manifest.json``, and each of its blobs under its hexadecimal digest.

        A directory takes every format unchanged. The caller checks that, because releases before 1.6, such as
        Ubuntu 22.04's, lack ``--preserve-digests``.
        """
        command = ["copy", "--quiet", "--remove-signatures", "--retry-times=2"]
        await self._run(command, "src-", digest, f"dir:{folder}")

    async def _run(
        self, command: list[str], side: str, digest: str, *rest: str, stdout: int | None = None
    ) -> None:
        if shutil.which("skopeo") is None:
            raise Unavailable(
                "skopeo is not installed: set swarm_keep_images to true and run the playbook "
                "swarm.cluster.site"
            )
        source = self._source
        with _memory_file(build_auth_file(source)) as auth:
            # Like the engine, it checks digests and no signatures.
            argv = ["skopeo", "--insecure-policy", *command, f"--authfile=/proc/self/fd/{auth}"]
            argv += [f"--{side}tls-verify=false"] * source.insecure
            argv += [f"docker://{source.repository}@{digest}", *rest]
            last: deque[str] = deque(maxlen=1)
            done = await run_program(
                [*DIES_WITH_AGENT, *argv],
                None,
                on_error=last.append,
                env=build_minimal_environment(self._environment),
                stdout=stdout,
                pass_fds=(auth,),
            )
        if done.returncode:
            cause = f": {_extract_cause(last[0])}" if last else f" with exit code {done.returncode}"
            raise Unavailable(f"skopeo failed{cause}")


def _extract_cause(line: str) -> str:
    """The cause is at the end of a long line, after the image's name and digests."""
    message = line.partition('msg="')[2].removesuffix('"').replace('\\"', '"') or line
    message = re.sub(r'^Error parsing image name ".*?": ', "", message)
    return re.sub(r"(sha256:[0-9a-f]{12})[0-9a-f]{52}", r"\1", message)[-MAX_CAUSE:]


@contextlib.contextmanager
def _memory_file(data: bytes) -> Iterator[int]:
    descriptor = syscalls.memfd_create("skopeo")
    try:
        os.write(descriptor, data)
        yield descriptor
    finally:
        os.close(descriptor)
