"""Pulls images, and falls back to local ones. Tasks that need the same image share one pull."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError, json_lines, missing_is_fine
from swarm_agent.core.agent.engine.pulled_images import PulledImages
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import PULL_STALLED
from swarm_agent.core.objects.image_facts import ImageFacts, parse_facts
from swarm_agent.core.objects.images import (
    is_image_id,
    is_uploaded,
    parse_image,
    to_local_name,
    to_pinned_name,
)
from swarm_agent.core.objects.labels.handover import MIGRATION
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.system.waiting import await_shielded

log = logging.getLogger(__name__)

PULL_SILENCE_S = 600.0  # a pull without any progress for this long hangs
FAILED_PULL_REST_S = 30.0  # how long a local image is used after a failed pull before the next attempt
STALLED_S = 35.0  # without progress, after which the task reports it
STALL_CHECK_S = 5.0
REPORT_AFTER_S = 1.0  # a shorter pull is not worth a status update
CRASH_LOOP = 3  # consecutive failures after which the previous image is no longer preferred
MAX_REMEMBERED = 4096
_FROM_COPY = " "  # in place of a login: pull the managers' copy of an upstream image

# In order: the containerd store mentions a missing repository in authorization errors too.
_CAUSES = (
    ("no space left|read-only file system", "cannot store the image"),
    ("no manager can provide", "no manager provides the image"),
    ("toomanyrequests|too many requests", "registry rate limit reached"),
    ("no basic auth|unauthorized|authorization failed", "registry login failed"),
    ("x509|tls: |HTTP response to HTTPS", "registry TLS error"),
    ("dial tcp|no such host|timeout|deadline exceeded|connection re", "registry is unreachable"),
    ("not found|manifest unknown|does not exist|pull access denied", ""),
    ("denied|forbidden", "registry denied access"),
)


class ReportDetail(Protocol):
    """Receives an addition to a task's status message, and its cause code if it has one."""

    def __call__(self, detail: str, code: str = "", /) -> None: ...


class PullLimits(NamedTuple):
    """How long a task waits for a pull if it could use a local image instead."""

    response_s: float  # until the registry's first response
    total_s: float | None


FRESH = PullLimits(30.0, None)  # the user asked for a change, which should get the current tag
MOVED = PullLimits(3.0, 30.0)  # a replacement on another node, whose local tag may be outdated
RESTART = PullLimits(2.0, 2.0)  # the revision has run on this node


AwaitCopy = Callable[[str, Callable[[], None]], Awaitable[bool]]
"""Waits while managers copy an image, reporting progress, and returns whether they may have it."""


class StoredImages(Protocol):
    async def serve(
        self, reference: str, pull: Callable[[str, str], Awaitable[None]], *, needs_tls: bool
    ) -> None:
        """Serve an image of the managers during ``pull(name, login)``. Raises EngineError."""


@dataclass
class _Pull:
    task: asyncio.Task[None]
    responded: asyncio.Event
    waiters: int = 0


def choose_limits(task: Task | None, *, ran_here: bool) -> PullLimits:
    """Return the limits for a task's pull. ``ran_here``: its revision has had a container on this node."""
    if task is None or task.cause in ("update", "run"):
        return FRESH
    if ran_here:
        return RESTART
    is_new = task.cause in ("", "create", "scale") or (task.cause == "restart" and not task.attempt)
    return FRESH if is_new else MOVED


class Images:
    """Makes images available. A tag is looked up at its registry; an id or digest that is present is not."""

    def __init__(
        self,
        engine: Engine,
        stored: StoredImages | None = None,
        await_copy: AwaitCopy | None = None,
        pulled: PulledImages | None = None,
    ) -> None:
        self.has_copies = False  # whether managers keep upstream images, as of the latest assignment
        self.await_copy = await_copy
        self.pulled = pulled
        self._engine = engine
        self.stored = stored
        self._progress: dict[str, float] = {}  # by image: when its running pull last advanced
        self._pulls: dict[tuple[str, str], _Pull] = {}
        self._failures: dict[tuple[object, ...], tuple[float, EngineError]] = {}  # with the end of the pause
        self._used: dict[tuple[str, str], tuple[str, str]] = {}  # (revision, name) -> (created, image id)

    def remember(self, task: Task, image: str, container: dict[str, Any]) -> None:
        """Record the image of a task's inspected container, so that a restart does not depend on its name."""
        key, used = (task.revision_id, image), (container.get("Created", ""), container.get("Image", ""))
        self._used[key] = max(self._used.pop(key, used), used)
        if len(self._used) > MAX_REMEMBERED:
            del self._used[next(iter(self._used))]

    async def ensure(
        self,
        image: str,
        logins: Sequence[str] = (),
        *,
        refresh: bool = True,
        task: Task | None = None,
        report: ReportDetail = lambda _detail, _code="": None,
        on_pinned: Callable[[dict[str, Any]], None] = lambda _inspection: None,
    ) -> str:
        """Make the image available, and return the name or id to create a container from.

        ``logins``: values of X-Registry-Auth, tried in order. Without ``refresh``, or for a task that is
        migrating, a tag that is present is not looked up. ``report`` receives a description of a slow pull
        or of a fallback, and "" when a pull has ended. ``on_pinned`` receives the inspection of an id or
        digest that is present, which no later pull can outdate.

        Raises:
            EngineError: there is no local image, and the pull failed.
        """
        reference = parse_image(image)
        pinned = is_image_id(image) or (reference is not None and reference.digest)
        image = to_local_name(image) if is_uploaded(image) else image
        named = await self._inspect(image)
        if named is not None and pinned:
            on_pinned(named)
        if named is not None and (pinned or not refresh or (task and MIGRATION in task.service_labels)):
            return image
        may_be_copied = reference is not None and reference.digest and not is_uploaded(image)
        if (
            may_be_copied
            and (self.has_copies or task is None)
            and (copy := await self._ensure_copy(image, report))
        ):
            return copy
        revision_id = task.revision_id if task else ""
        used = self._used.get((revision_id, image))
        limits = choose_limits(task, ran_here=used is not None)
        # A crash loop follows the name, because someone may have tagged a repaired image.
        keeps_image = task is not None and limits is RESTART and task.failures < CRASH_LOOP
        local = image if named is not None else ""
        if used and used[1] and (named is None or (keeps_image and named["Id"] != used[1])):
            local = used[1] if await self._inspect(used[1]) is not None else local
        if not local:
            try:
                await self._wait(image, logins, None, report)
            except EngineError as err:
                raise EngineError(404, _describe_missing(image, err)) from err
            return image
        error = await self._refresh(image, logins, revision_id, limits, report)
        if error is None:
            return image
        if local != image:
            report(f"using the previous task's image {_shorten(local)}: {_describe(error)}")
        elif error.status == 504 or await self._is_from_registry(named or {}):
            report(f"using the local image: {_describe(error)}")
        return local

    async def _is_from_registry(self, inspected: dict[str, Any]) -> bool:
        """The containerd store gives built and loaded images a digest too, but names their origin from API 1.53."""
        if "Descriptor" in inspected and (await self._engine.versions()).newest >= (1, 53):
            return bool((inspected.get("Identity") or {}).get("Pull"))
        return bool(inspected.get("RepoDigests"))

    async def _ensure_copy(self, image: str, report: ReportDetail) -> str:
        """Return the local name of the managers' copy, or "" if the registry has to provide the image."""
        if self.await_copy is None:
            return ""
        local = to_local_name(image)
        try:
            if await self._inspect(local) is None:
                await self._wait(local, (_FROM_COPY,), None, report)
        except EngineError as err:
            log.info("pulling %s from its registry: %s", image, err)
            return ""
        return local

    async def _refresh(
        self,
        image: str,
        logins: Sequence[str],
        revision_id: str,
        limits: PullLimits,
        report: ReportDetail,
    ) -> EngineError | None:
        """Pull unless the same attempt has just failed, and return the error if there is one."""
        now = asyncio.get_running_loop().time
        key = (image, tuple(logins), revision_id, limits)
        self._failures = {k: failure for k, failure in self._failures.items() if failure[0] > now()}
        if key in self._failures:
            return self._failures[key][1]
        try:
            await self._wait(image, logins, limits, report)
        except EngineError as err:
            log.warning("pulling %s failed, using the local image: %s", image, err)
            self._failures[key] = (now() + FAILED_PULL_REST_S, err)
            return err
        return None

    async def _wait(
        self, image: str, logins: Sequence[str], limits: PullLimits | None, report: ReportDetail
    ) -> None:
        """Pull with each login until one succeeds."""
        response_s, total_s = limits or (None, None)
        *others, last = logins or ("",)
        timer = asyncio.create_task(self._report_progress(image, report))
        try:
            async with asyncio.timeout(total_s):
                for login in others:
                    try:
                        return await self._join(image, login, response_s)
                    except EngineError as err:
                        log.info("pulling %s failed, trying the next login: %s", image, err)
                return await self._join(image, last, response_s)
        except TimeoutError as err:
            raise EngineError(504, "the registry did not deliver the image in time") from err
        finally:
            timer.cancel()
            report("")

    async def _report_progress(self, image: str, report: ReportDetail) -> None:
        now = asyncio.get_running_loop().time
        began, reported = now(), ""
        await asyncio.sleep(REPORT_AFTER_S)
        while True:
            stalled = now() - max(began, self._progress.get(image, began)) >= STALLED_S
            detail = f"pulling {_with_tag(image)}" + (f": {PULL_STALLED}" if stalled else "")
            if detail != reported:
                report(reported := detail, Cause.PULL_STALLED if stalled else "")
            await asyncio.sleep(STALL_CHECK_S)

    async def _join(self, image: str, login: str, response_s: float | None) -> None:
        """Wait for the shared pull. The last waiter cancels it, so that no later task joins a hung one."""
        key = (image, login)
        pull = self._pulls.get(key)
        if pull is None:
            responded = asyncio.Event()
            pull = self._pulls[key] = _Pull(asyncio.create_task(self._pull(*key, responded)), responded)
            pull.task.add_done_callback(lambda done: done.cancelled() or done.exception())  # retrieved
        pull.waiters += 1
        try:
            async with asyncio.timeout(response_s):
                await pull.responded.wait()
            await await_shielded(pull.task)
        finally:
            pull.waiters -= 1
            if not pull.waiters:
                del self._pulls[key]
                pull.task.cancel()

    async def _inspect(self, image: str) -> dict[str, Any] | None:
        try:
            found: dict[str, Any] = await self._engine.call("GET", f"/images/{image}/json") or {}
        except EngineError as err:
            if err.status == 404:
                return None
            raise
        if self.pulled is not None:
            self.pulled.touch(found.get("Id", ""))
        return found

    async def _pull(self, image: str, registry_auth: str, responded: asyncio.Event) -> None:
        try:
            if registry_auth == _FROM_COPY:
                await self._require_copy(image)
            async with self.pulled.record(image) if self.pulled is not None else contextlib.nullcontext():
                if is_uploaded(image) or registry_auth == _FROM_COPY:
                    await self._pull_stored(image, responded)
                else:
                    await self._pull_from(image, _with_tag(image), registry_auth, responded)
        finally:
            responded.set()
            self._progress.pop(image, None)

    async def _require_copy(self, image: str) -> None:
        def note_progress() -> None:
            self._progress[image] = asyncio.get_running_loop().time()

        if self.await_copy is None or not await self.await_copy(to_pinned_name(image), note_progress):
            raise EngineError(404, "the managers have no copy")

    async def _pull_stored(self, image: str, responded: asyncio.Event) -> None:
        """Pull from the managers, and replace the relay's temporary name by the local one."""

        async def pull(source: str, login: str) -> None:
            await self._pull_from(image, source, login, responded)
            repository, _, tag = _with_tag(image).rpartition(":")
            await self._engine.call("POST", f"/images/{source}/tag", query={"repo": repository, "tag": tag})
            try:
                await self._engine.call("DELETE", f"/images/{source}")
            except EngineError as err:
                log.warning("cannot remove the temporary image name %s: %s", source, err)

        if self.stored is None:
            raise EngineError(404, "only the swarm's managers have this image")
        needs_tls = not _allows_plain_loopback(await self._engine.call("GET", "/info"))
        await self.stored.serve(to_pinned_name(image), pull, needs_tls=needs_tls)

    async def _pull_from(self, image: str, source: str, registry_auth: str, responded: asyncio.Event) -> None:
        headers = {"X-Registry-Auth": registry_auth} if registry_auth else {}
        query = {"fromImage": source}
        loop = asyncio.get_running_loop()
        try:
            async with (
                asyncio.timeout(PULL_SILENCE_S) as limit,
                self._engine.stream("POST", "/images/create", query=query, headers=headers) as pieces,
            ):
                async for line in json_lines(pieces):
                    responded.set()
                    self._progress[image] = loop.time()
                    limit.reschedule(loop.time() + PULL_SILENCE_S)
                    if error := (line.get("errorDetail") or {}).get("message") or line.get("error"):
                        raise EngineError(500, str(error))
        except TimeoutError as err:
            raise EngineError(
                504, f"the pull made no progress for {PULL_SILENCE_S / 60:g} minutes and was cancelled"
            ) from err


async def read_local_facts(engine: Engine, images: Sequence[str]) -> dict[str, ImageFacts]:
    """Return the facts of the images that the engine has, under their own name or as the managers' copy."""
    found = {}
    for image in filter(parse_image, images):
        for name in dict.fromkeys((image, to_local_name(image))):
            with missing_is_fine():
                found[image] = parse_facts((await engine.call("GET", f"/images/{name}/json")).get("Config"))
                break
    return found


def _allows_plain_loopback(info: dict[str, Any]) -> bool:
    """Return whether the running engine pulls from 127.0.0.1 without TLS, whatever has configured it."""
    subnets = (info.get("RegistryConfig") or {}).get("InsecureRegistryCIDRs") or ()
    return any(ipaddress.ip_address("127.0.0.1") in ipaddress.ip_network(one, False) for one in subnets)


def _find_cause(error: EngineError) -> str:
    """Summarize a pull error; "" if the registry lacks the image."""
    found = (cause for pattern, cause in _CAUSES if re.search(pattern, str(error), re.IGNORECASE))
    return next(found, "image pull failed")


def _describe(error: EngineError) -> str:
    return f"{_find_cause(error) or 'image pull failed'}: {error}"


def _describe_missing(image: str, error: EngineError) -> str:
    """Lead with the cause, because `docker service ps` shows 30 characters. Docker's text stays in it."""
    missing = f"No such image: {_with_tag(image)}"
    return f"{_describe(error)} ({missing})" if _find_cause(error) else f"{missing}: {error}"


def _shorten(image_id: str) -> str:
    return image_id.removeprefix("sha256:")[:12]


def _with_tag(image: str) -> str:
    reference = parse_image(image)
    if reference is None or reference.tag or reference.digest:
        return image
    return f"{image}:latest"
