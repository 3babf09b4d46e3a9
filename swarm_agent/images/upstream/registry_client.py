"""Reads an image's configuration from its registry, and single layers.

The engine can only pull a whole image, and most managers have no skopeo. This client uses the engine's
mirrors, proxies, certificates and insecure registries.
"""

from __future__ import annotations

import asyncio
import http.client
import io
import ssl
import time
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlencode, urlsplit

import msgspec

from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import UNDECODABLE, NotFound, SwarmError, Unavailable
from swarm_agent.core.objects.image_facts import ImageFacts, merge_facts
from swarm_agent.core.objects.images import parse_image
from swarm_agent.core.objects.registries import HUB, repository
from swarm_agent.core.system.threads import run_detached
from swarm_agent.core.system.web_clients import USER_AGENT, create_client_context
from swarm_agent.images import manifests
from swarm_agent.images.builds import blobs
from swarm_agent.images.builds.manifests import compute_digest
from swarm_agent.images.upstream import selection, skopeo
from swarm_agent.images.upstream.no_proxy import bypasses_proxy

TIMEOUT_S = 15.0  # for all sources of an image together
STEP_BYTES = 8 << 20  # of a layer after decompression
STEP_S = 10.0  # for each step; a slower registry is no better than an upload
CERTIFICATES = Path("/etc/docker/certs.d")
_HUB_SERVER = "registry-1.docker.io"
_FAILURES = (OSError, ValueError, IndexError, http.client.HTTPException, SwarmError, *UNDECODABLE)
_TIMED_OUT = "the registry did not respond in time"

T = TypeVar("T")

ReadFacts = Callable[[str, Sequence[str], selection.Platforms, Mapping[str, Any]], Awaitable[ImageFacts]]


class _Token(msgspec.Struct, frozen=True):
    token: str = ""
    access_token: str = ""


class RegistryImage(NamedTuple):
    """One platform of an image. ``config``: the document that its manifest names."""

    manifest: manifests.OciManifest
    config: bytes


class _Body(io.RawIOBase):
    """A response that checks the deadline before each read, so that a trickle cannot keep a thread."""

    def __init__(self, response: http.client.HTTPResponse, check_deadline: Callable[[], object]) -> None:
        self._response, self._check_deadline = response, check_deadline

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._check_deadline()
        data = self._response.read1(len(buffer))
        buffer[: len(data)] = data
        return len(data)


class _Redirects(urllib.request.HTTPRedirectHandler):
    """The base class would read a redirect's body without any limit, and follow it to HTTP or FTP."""

    def __init__(self, check_url: Callable[[str], None]) -> None:
        self._check_url = check_url

    def redirect_request(self, *args: Any) -> urllib.request.Request | None:
        _request, response, *_, url = args
        response.close()
        self._check_url(url)
        return super().redirect_request(*args)


class _Proxies(urllib.request.ProxyHandler):
    """Chooses the proxy for each request, because an internal registry may redirect to outside storage."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        proxies = {name.lower().removesuffix("_proxy"): value for name, value in variables.items()}
        self._no_proxy = proxies.get("no", "")
        super().__init__(proxies)

    def proxy_open(self, req: urllib.request.Request, proxy: str, type: str) -> Any:  # noqa: A002 - inherited
        return None if bypasses_proxy(req.full_url, self._no_proxy) else super().proxy_open(req, proxy, type)


async def read_facts(
    image: str, logins: Sequence[str], platforms: selection.Platforms, info: Mapping[str, Any]
) -> ImageFacts:
    """Return the facts of an image for these platforms. ``info``: the engine's. Raises Unavailable."""
    try:
        _, found = await open_image(image, logins, platforms, info, TIMEOUT_S)
        facts = merge_facts([manifests.parse_facts(compute_digest(one.config), one.config) for one in found])
    except SwarmError as err:
        raise Unavailable(str(err)) from err
    if facts is None:
        raise Unavailable("it is not a container image")
    return facts


async def open_image(
    image: str,
    logins: Sequence[str],
    platforms: selection.Platforms,
    info: Mapping[str, Any],
    timeout_s: float,
) -> tuple[RegistryRepository, list[RegistryImage]]:
    """Return the first source that has an image, and the image's parts for these platforms.

    Raises NotFound if the registry refuses the request, and otherwise Unavailable.
    """
    parsed = parse_image(image)
    if parsed is None:
        raise NotFound("its name is invalid")
    reference = parsed.digest or parsed.tag or "latest"
    failure: SwarmError = Unavailable(_TIMED_OUT)
    try:
        async with asyncio.timeout(timeout_s):
            sources = await skopeo.list_sources(repository(image), logins, info)
            for source in sources:  # each has its share, so that a hung mirror leaves time for the registry
                reader = RegistryRepository(source, skopeo.list_proxies(info))
                try:
                    return reader, await reader.read(reference, platforms, timeout_s / len(sources))
                except SwarmError as err:
                    failure = err
    except TimeoutError as err:
        raise Unavailable(_TIMED_OUT) from err
    raise failure


def is_readable(layer: manifests.OciDescriptor) -> bool:
    """Return whether ``read_layer`` can decompress a layer."""
    kind = layer.media_type or "gzip"
    return kind.endswith(("gzip", ".tar")) or (blobs.HAS_ZSTD and kind.endswith("zstd"))


def _explain(err: Exception) -> SwarmError:
    if isinstance(err, TimeoutError) or isinstance(getattr(err, "reason", None), TimeoutError):
        return Unavailable(_TIMED_OUT)
    if isinstance(err, http.client.InvalidURL):  # its text would quote a signed URL, or a proxy's password
        return Unavailable("the registry or its proxy has an invalid address")
    status = err.code if isinstance(err, urllib.error.HTTPError) else getattr(err, "http_status", 503)
    is_refused = status < 500 and status != http.HTTPStatus.TOO_MANY_REQUESTS
    return (NotFound if is_refused else Unavailable)(str(err)[: skopeo.MAX_CAUSE] or _TIMED_OUT)


class RegistryRepository:
    """One source of a repository, for one caller at a time. Its methods raise like ``open_image``."""

    def __init__(self, source: skopeo.RegistrySource, proxies: Mapping[str, str]) -> None:
        host, _, self._path = source.repository.partition("/")
        self._host = _HUB_SERVER if host == HUB else host
        self._source, self._proxies = source, proxies
        self._deadline = 0.0
        self._scheme, self._authorization = "https", ""
        self._context: ssl.SSLContext | None = None

    async def read(
        self, reference: str, platforms: selection.Platforms, timeout_s: float
    ) -> list[RegistryImage]:
        return await self._run(lambda: self._read(reference, platforms), timeout_s)

    async def read_layer(self, layer: manifests.OciDescriptor) -> AsyncIterator[bytes]:
        """Yield a layer after decompression. The caller has to verify it, and to limit its size."""
        steps = self._read_layer(layer)
        while data := await self._run(lambda: next(steps, b""), STEP_S):
            yield data

    async def _run(self, work: Callable[[], T], timeout_s: float) -> T:
        self._deadline = time.monotonic() + timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                return await run_detached(work, "registry client")
        except (EOFError, *blobs.DAMAGED, *_FAILURES) as err:  # type: ignore[misc]  # as in ``blobs``
            raise _explain(err) from err

    def _read(self, reference: str, platforms: selection.Platforms) -> list[RegistryImage]:
        self._context = self._build_context()
        root = self._read_root(reference)
        root_digest, found = compute_digest(root), []
        for digest in selection.choose_parts(root_digest, root, platforms, with_attestations=False):
            document = root if digest == root_digest else self._get("manifests", digest)
            manifest = manifests.parse_manifest(digest, document)
            if manifest.config is not None and not manifest.is_artifact:
                found.append(RegistryImage(manifest, self._get("blobs", manifest.config.digest)))
        return found

    def _read_layer(self, layer: manifests.OciDescriptor) -> Iterator[bytes]:
        with self._request("blobs", layer.digest) as response:
            body = io.BufferedReader(_Body(response, self._measure_time_left))
            opener = blobs.find_opener(body.peek(blobs.MAGIC_BYTES))
            stream = opener(body) if opener else body
            while data := stream.read(STEP_BYTES):
                yield data

    def _build_context(self) -> ssl.SSLContext:
        context, folder = create_client_context(), CERTIFICATES / self._host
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
        data = self._read_document(self._request(kind, reference))
        if manifests.is_digest(reference) and compute_digest(data) != reference:
            raise Unavailable(f"the document from the registry does not match {reference}")
        return data

    def _request(self, kind: str, reference: str) -> http.client.HTTPResponse:
        """Logs in when the registry asks for it, also if a token has expired during an earlier layer."""
        url = f"{self._scheme}://{self._host}/v2/{self._path}/{kind}/{reference}"
        try:
            return self._open(url, self._authorization)
        except urllib.error.HTTPError as err:
            # The target of a redirect must not choose who gets the login.
            if err.code != http.HTTPStatus.UNAUTHORIZED or urlsplit(err.url).netloc != self._host:
                raise
            self._authorization = self._log_in(err.headers.get("WWW-Authenticate", ""))
        return self._open(url, self._authorization)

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
            response = self._open(realm, "", urlencode(query).encode())
        else:
            response = self._open(f"{realm}{'&' if '?' in realm else '?'}{urlencode(query)}", basic)
        found = msgspec.json.decode(self._read_document(response), type=_Token)
        return f"Bearer {found.token or found.access_token}"

    def _check_url(self, url: str) -> None:
        self._measure_time_left()
        if urlsplit(url).scheme not in ("https", self._scheme):
            raise Unavailable("the registry refers to a server that does not use HTTPS")

    def _open(self, url: str, authorization: str, body: bytes | None = None) -> http.client.HTTPResponse:
        self._check_url(url)
        if not authorization.isprintable():  # the library's error would quote it
            raise Unavailable("the login or token has control characters")
        headers = {"Accept": ", ".join(manifests.MEDIA_TYPES), "User-Agent": USER_AGENT}
        request = urllib.request.Request(url, body, headers)  # noqa: S310
        if authorization:  # a redirect leads to a storage service, which must not get it
            request.add_unredirected_header("Authorization", authorization)
        opener = urllib.request.build_opener(
            urllib.request.HTTPSHandler(context=self._context),
            _Proxies(self._proxies),
            _Redirects(self._check_url),
        )
        try:
            response: http.client.HTTPResponse = opener.open(request, timeout=self._measure_time_left())
        except urllib.error.HTTPError as err:
            err.close()
            raise
        return response

    def _read_document(self, response: http.client.HTTPResponse) -> bytes:
        data = b""
        with response:
            while piece := response.read1(limits.IMAGE_DOCUMENT):
                data += piece
                manifests.check_document_size("the registry's response", len(data))
                self._measure_time_left()
        return data

    def _measure_time_left(self) -> float:
        if (left := self._deadline - time.monotonic()) <= 0:
            raise Unavailable(_TIMED_OUT)
        return left
