"""Reads an image's configuration from its registry, without its layers.

The engine can only pull a whole image, and most managers have no skopeo. This client uses the engine's
mirrors, proxies, certificates and insecure registries.
"""

from __future__ import annotations

import asyncio
import http.client
import ssl
import time
import urllib.error
import urllib.request
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

import msgspec

from swarm_agent.images import manifests
from swarm_agent.images.builds.manifests import compute_digest
from swarm_agent.images.upstream import selection, skopeo
from swarm_agent.objects import limits
from swarm_agent.objects.errors import UNDECODABLE, SwarmError, Unavailable
from swarm_agent.objects.image_facts import ImageFacts, merge_facts
from swarm_agent.objects.images import parse_image
from swarm_agent.objects.registries import HUB, repository
from swarm_agent.system.threads import run_detached

TIMEOUT_S = 15.0  # for all sources of an image together
CERTIFICATES = Path("/etc/docker/certs.d")
_HUB_SERVER = "registry-1.docker.io"
_FAILURES = (OSError, ValueError, IndexError, http.client.HTTPException, SwarmError, *UNDECODABLE)

ReadFacts = Callable[[str, Sequence[str], selection.Platforms, Mapping[str, Any]], Awaitable[ImageFacts]]


class _Token(msgspec.Struct, frozen=True):
    token: str = ""
    access_token: str = ""


class _Redirects(urllib.request.HTTPRedirectHandler):
    """The base class would read a redirect's body without any limit, and follow it to HTTP or FTP."""

    def __init__(self, check_url: Callable[[str], None]) -> None:
        self._check_url = check_url

    def redirect_request(self, *args: Any) -> urllib.request.Request | None:
        _request, response, *_, url = args
        response.close()
        self._check_url(url)
        return super().redirect_request(*args)


async def read_facts(
    image: str, logins: Sequence[str], platforms: selection.Platforms, info: Mapping[str, Any]
) -> ImageFacts:
    """Return the facts of an image for these platforms. ``info``: the engine's. Raises Unavailable."""
    parsed = parse_image(image)
    if parsed is None:
        raise Unavailable("its name is invalid")
    reference, cause = parsed.digest or parsed.tag or "latest", ""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            sources = await skopeo.list_sources(repository(image), logins, info)
            for source in sources:  # each has its share, so that a hung mirror leaves time for the registry
                reader = _Repository(source, skopeo.list_proxies(info), TIMEOUT_S / len(sources))
                try:
                    return await reader.read(reference, platforms)
                except _FAILURES as err:
                    cause = str(err)[: skopeo.MAX_CAUSE]
    except TimeoutError as err:
        raise Unavailable("the registry did not respond in time") from err
    raise Unavailable(cause or "the registry did not respond in time")


class _Repository:
    def __init__(self, source: skopeo.RegistrySource, proxies: Mapping[str, str], timeout_s: float) -> None:
        host, _, self._path = source.repository.partition("/")
        self._host = _HUB_SERVER if host == HUB else host
        self._source, self._proxies = source, proxies
        self._deadline = time.monotonic() + timeout_s
        self._scheme, self._authorization = "https", ""
        self._context: ssl.SSLContext | None = None

    async def read(self, reference: str, platforms: selection.Platforms) -> ImageFacts:
        return await run_detached(lambda: self._read(reference, platforms), "image configuration")

    def _read(self, reference: str, platforms: selection.Platforms) -> ImageFacts:
        self._context = self._build_context()
        root = self._read_root(reference)
        root_digest, variants = compute_digest(root), []
        for digest in selection.choose_parts(root_digest, root, platforms, with_attestations=False):
            document = root if digest == root_digest else self._get("manifests", digest)
            manifest = manifests.parse_manifest(digest, document)
            if manifest.config is not None and not manifest.is_artifact:
                config = manifest.config.digest
                variants.append(manifests.parse_facts(config, self._get("blobs", config)))
        if (facts := merge_facts(variants)) is None:
            raise Unavailable("it is not a container image")
        return facts

    def _build_context(self) -> ssl.SSLContext:
        context, folder = ssl.create_default_context(), CERTIFICATES / self._host
        if self._source.insecure:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        for authority in folder.glob("*.crt"):
            context.load_verify_locations(authority)
        for own in folder.glob("*.cert"):
            context.load_cert_chain(own, own.with_suffix(".key"))
        return context

    def _read_root(self, reference: str) -> bytes:
        try:
            return self._get("manifests", reference)
        except urllib.error.URLError as err:
            if isinstance(err, urllib.error.HTTPError) or not self._source.insecure:
                raise
        self._scheme = "http"
        return self._get("manifests", reference)

    def _get(self, kind: str, reference: str) -> bytes:
        url = f"{self._scheme}://{self._host}/v2/{self._path}/{kind}/{reference}"
        try:
            data = self._send(url, self._authorization)
        except urllib.error.HTTPError as err:
            if err.code != http.HTTPStatus.UNAUTHORIZED or self._authorization:
                raise
            self._authorization = self._log_in(err.headers.get("WWW-Authenticate", ""))
            data = self._send(url, self._authorization)
        if manifests.is_digest(reference) and compute_digest(data) != reference:
            raise Unavailable(f"the registry sent another document than {reference}")
        return data

    def _log_in(self, challenge: str) -> str:
        """Return the header Authorization that meets a registry's challenge."""
        kind, _, rest = challenge.partition(" ")
        auth, identity_token = skopeo.parse_login(self._source.login)
        basic = f"Basic {auth}" if auth else ""
        if kind.lower() != "bearer":
            return basic
        given = urllib.request.parse_keqv_list(urllib.request.parse_http_list(rest))
        realm = given.get("realm", "")
        query = {"service": given.get("service", ""), "scope": f"repository:{self._path}:pull"}
        if identity_token:
            query |= {"grant_type": "refresh_token", "refresh_token": identity_token, "client_id": "docker"}
            data = self._send(realm, "", urlencode(query).encode())
        else:
            data = self._send(f"{realm}{'&' if '?' in realm else '?'}{urlencode(query)}", basic)
        found = msgspec.json.decode(data, type=_Token)
        return f"Bearer {found.token or found.access_token}"

    def _check_url(self, url: str) -> None:
        self._measure_time_left()
        if urlsplit(url).scheme not in ("https", self._scheme):
            raise Unavailable("the registry refers to a server that does not use HTTPS")

    def _send(self, url: str, authorization: str, body: bytes | None = None) -> bytes:
        self._check_url(url)
        if not authorization.isprintable():  # the library's error would quote it
            raise Unavailable("the login or token has control characters")
        request = urllib.request.Request(url, body, {"Accept": ", ".join(manifests.MEDIA_TYPES)})  # noqa: S310
        if authorization:  # a redirect leads to a storage service, which must not get it
            request.add_unredirected_header("Authorization", authorization)
        opener = urllib.request.build_opener(
            urllib.request.HTTPSHandler(context=self._context),
            self._choose_proxies(url),
            _Redirects(self._check_url),
        )
        try:
            response = opener.open(request, timeout=self._measure_time_left())
        except urllib.error.HTTPError as err:
            err.close()
            raise
        data = b""
        with response:
            while piece := response.read1(limits.IMAGE_DOCUMENT):
                data += piece
                manifests.check_document_size("the registry's response", len(data))
                self._measure_time_left()
        return data

    def _choose_proxies(self, url: str) -> urllib.request.ProxyHandler:
        proxies = {name.lower().removesuffix("_proxy"): value for name, value in self._proxies.items()}
        is_direct = urllib.request.proxy_bypass_environment(urlsplit(url).netloc, proxies)  # type: ignore[attr-defined]
        return urllib.request.ProxyHandler({} if is_direct else proxies)

    def _measure_time_left(self) -> float:
        if (left := self._deadline - time.monotonic()) <= 0:
            raise Unavailable("the registry did not respond in time")
        return left
