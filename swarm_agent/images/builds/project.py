"""Builds and uploads the images of a Compose project, and pins its services to them.

1. Nothing is built if the swarm has every image with the same ``inputs``, because rule 3 would keep them all.
   Otherwise everything is built before anything is uploaded, so a failed build changes nothing.
2. Services with equal ``build:`` sections share one build.
3. If an image has the layers and settings of the one that bears its name in the swarm, that one stays. New
   timestamps therefore restart nothing, and the image is not even saved. That one also stays if it was
   built from the same ``inputs``, as on a machine with another build cache.
4. Where it is faster, the engine pushes only the new layers. Otherwise, or if that fails, the image is saved.
5. If a saved image differs from its build, each is saved alone: Podman saves only the first of several.
6. The manager fetches the missing layers of a base image from its registry, if it can.
7. A dry run builds and computes the digests, but uploads nothing.
"""

from __future__ import annotations

import contextlib
import copy
import json
import secrets
import shlex
import time
from collections.abc import Callable, Iterable, Mapping
from http import HTTPStatus
from typing import IO, NamedTuple
from urllib.parse import quote

from swarm_agent.core.objects.json_types import Json
from swarm_agent.images.builds import new_layers
from swarm_agent.images.builds.archive import SavedImage, read_archive
from swarm_agent.images.builds.bases import find_base
from swarm_agent.images.builds.blobs import Scratch
from swarm_agent.images.builds.docker_build import ImageBuilder
from swarm_agent.images.builds.engine import UserEngine
from swarm_agent.images.builds.errors import ImageError, ImageIncomplete, ImageRequestFailed, LayerMissing
from swarm_agent.images.builds.inputs import BuildSources, InputReader, combine_sources
from swarm_agent.images.builds.manifests import summarise_config, summarise_inspected
from swarm_agent.images.builds.names import format_platform, is_compatible
from swarm_agent.images.builds.staging import stage_contexts
from swarm_agent.images.builds.store_client import ImageStoreClient, NamedImage
from swarm_agent.images.builds.upload import Uploader, UploadProgress
from swarm_agent.shared.own_files import OwnFiles

_UNBUILT = f"sha256:{'0' * 64}"  # a plan accepts a digest that has not been uploaded
_REFUSALS = (400, 404, 409, 413, 500, 501)
_FRESH_S = 5.0  # after a longer build, another deployment may have moved a name
_SIDE_EFFECTS = ("Tags", "CacheTo")  # options whose results are not in the swarm
# Only a plan has this limit, and the volume for these labels may come from the new image.
_PREMATURE = ("cannot plan more than ", "labels swarm-agent.volume.*: ")


def check_deployable(
    store: ImageStoreClient, project: Json, *, prune: bool, only_policy: bool = False
) -> None:
    """Raise ImageRequestFailed if the swarm would refuse the deployment, before anything is built.

    ``only_policy``: other refusals may end before the deployment, because the caller changes the swarm first.
    """
    spec, built = copy.deepcopy(project["Spec"]), {build["Service"] for build in project["Builds"]}
    for service in spec["Services"]:
        if service["Name"] in built:
            service["TaskTemplate"]["ContainerSpec"]["Image"] += f"@{_UNBUILT}"
    body = {
        "Spec": spec,
        "RegistryAuth": project["RegistryAuth"],
        "Prune": prune,
        "Only": project.get("Only"),
    }
    try:
        store.call("POST", f"/swarm-agent/stacks/{quote(project['Name'], safe='')}/plan", body)
    except ImageRequestFailed as err:
        is_final = err.status in _REFUSALS and not any(text in str(err) for text in _PREMATURE)
        if not err.status or err.status == HTTPStatus.FORBIDDEN or (is_final and not only_policy):
            raise ImageRequestFailed(str(err).replace(f"@{_UNBUILT}", ""), err.status) from err


Prefetch = Callable[[list[str]], contextlib.AbstractContextManager[object]]


class _Built(NamedTuple):
    """``tag``: on the user's engine, unique so that a concurrent build cannot move it."""

    tag: str
    inspected: Json
    options: Json
    sources: BuildSources | None  # as they were before the build


def _make_key(build: Json, platform: str) -> str:
    return json.dumps([build["Options"], platform], sort_keys=True)


def _match_builds(saved: Mapping[str, SavedImage], builds: list[_Built]) -> bool:
    """Return whether the saved images are the built ones. Ids reveal settings that an inspection omits."""
    ids = {each.inspected.get("Id") for each in builds}
    return len({saved[each.tag].config for each in builds}) >= len(ids) and all(
        summarise_config(json.loads(saved[tag].config)) == summarise_inspected(inspected)
        for tag, inspected, *_ in builds
    )


def _have_same_settings(summaries: list[str], built: list[_Built]) -> bool:
    """Return whether the images differ at most in the contents of their layers."""

    def outline(summary: str) -> str:
        platform, layers, settings = json.loads(summary)
        return json.dumps([platform, len(layers), settings])

    own = (summarise_inspected(each.inspected) for each in built)
    return sorted(map(outline, summaries)) == sorted(map(outline, own))


class ProjectBuilder:
    """``variables``: the project's. ``output``: receives what ``docker build`` prints."""

    def __init__(
        self,
        store: ImageStoreClient,
        engine: UserEngine,
        progress: UploadProgress,
        variables: Mapping[str, str],
        output: IO[bytes] | int,
        *,
        own: OwnFiles | None = None,
    ) -> None:
        self._own = own or OwnFiles()
        self._store = store
        self._engine = engine
        self._progress = progress
        self._builder = ImageBuilder(engine, variables, output)
        self._built: dict[str, _Built] = {}  # by options and platform
        self._sources: dict[str, BuildSources | None] = {}  # likewise, as they were before any build
        self._tags: list[str] = []
        self._secret_files: set[str] = set()
        self._reader = InputReader(engine, variables)
        self._inputs: dict[tuple[str, ...], str] = {}  # by the tags of an image's platforms

    def run(
        self,
        project: Json,
        *,
        dry_run: bool,
        compares_inputs: bool = True,
        prefetch: Prefetch = contextlib.nullcontext,
    ) -> None:
        """Add digests to the services in a response of ``POST /swarm-agent/compose``. Raises ImageError.

        The builds run in a block of ``prefetch``, which gets the digests of their stored images.
        """
        builds = project["Builds"]
        self._secret_files = {path for build in builds for path in build.get("SecretFiles", ())}
        listed_at, known = time.monotonic(), self._store.list_named()
        digests = self._keep_all(builds, known, dry_run=dry_run) if compares_inputs else {}
        if not digests:
            try:
                with prefetch([known[one["Image"]].digest for one in builds if one["Image"] in known]):
                    images = {
                        one["Service"]: (one["Image"], [self._build(one, each) for each in one["Platforms"]])
                        for one in builds
                    }
                if time.monotonic() - listed_at > _FRESH_S:
                    known = self._store.list_named()
                digests = self._publish(images, known, dry_run=dry_run, by_inputs=compares_inputs)
            finally:
                self._remove_tags()
        for spec in project["Spec"]["Services"]:
            if spec["Name"] in digests:
                spec["TaskTemplate"]["ContainerSpec"]["Image"] += f"@{digests[spec['Name']]}"

    def _keep_all(
        self, builds: list[Json], known: Mapping[str, NamedImage], *, dry_run: bool
    ) -> dict[str, str]:
        """Return the stored images' digests by service, or none if any image needs its build.

        One build may use the result of another, so they are skipped only together.
        """
        if any(build["Options"].get(option) for build in builds for option in _SIDE_EFFECTS):
            return {}
        if not all(
            build["Image"] in known and self._has_inputs(build, known[build["Image"]]) for build in builds
        ):
            return {}
        names = [build["Image"] for build in builds]
        try:
            for name in () if dry_run else names:
                self._store.commit(name, known[name].digest, built=True)
        except ImageIncomplete:
            return {}
        for name in names:
            self._progress.note(f"{name}: unchanged")
        return {build["Service"]: known[build["Image"]].digest for build in builds}

    def _has_inputs(self, build: Json, stored: NamedImage) -> bool:
        if not stored.inputs:
            return False
        sources = []
        for platform in build["Platforms"]:
            key = _make_key(build, platform)
            if key not in self._sources:
                self._sources[key] = self._read_sources(build["Options"], platform)
            if (found := self._sources[key]) is None:
                return False
            sources.append(found)
        # The first part of the identity needs no registry.
        return (
            stored.inputs.startswith(combine_sources(sources))
            and self._reader.identify(sources) == stored.inputs
        )

    def _publish(
        self,
        images: Mapping[str, tuple[str, list[_Built]]],
        known: Mapping[str, NamedImage],
        *,
        dry_run: bool,
        by_inputs: bool,
    ) -> dict[str, str]:
        """Upload the images that differ from the stored ones, and return the digests of all by service."""
        digests, changed = {}, {}
        for service, (name, built) in images.items():
            stored = known.get(name)
            if stored and self._keep(name, stored, built, dry_run=dry_run, by_inputs=by_inputs):
                digests[service] = stored.digest
            else:
                changed[service] = name, built
        if changed:
            digests |= self._upload(changed, dry_run=dry_run)
        return digests

    def _remove_tags(self) -> None:
        try:
            while self._tags:
                self._engine.untag(self._tags[0])
                del self._tags[0]
        except ImageError as err:
            self._progress.note(
                f"{err}; remove the temporary names with: docker rmi {shlex.join(self._tags)}"
            )

    def _build(self, build: Json, platform: str) -> _Built:
        key = _make_key(build, platform)
        if key not in self._built:
            service, repository = build["Service"], build["Image"].rpartition(":")[0]

            def report(names: str) -> None:
                self._progress.note(f"warning: {service} is built without {names}")

            self._progress.note(f"building {service} for {platform}")
            tag = f"{repository}:build-{secrets.token_hex(8)}"
            lasting = f"{repository}:{platform.replace('/', '-')}"  # keeps the layers for the next build
            with stage_contexts(build["Options"], self._own, report, self._secret_files) as options:
                sources = self._sources.get(key) or self._reader.read_sources(options, platform)
                self._builder.build(service, options, platform, (tag, lasting))
            self._tags.append(tag)
            image = self._engine.inspect(tag)
            actual = format_platform(image["Os"], image["Architecture"])
            if not is_compatible(actual, platform):
                raise ImageError(
                    f"the build of {service} is for {actual} instead of {platform}: install Docker's buildx, "
                    "and remove --platform from the Dockerfile's last FROM"
                )
            self._built[key] = _Built(tag, image, build["Options"], sources)
        return self._built[key]

    def _keep(
        self, name: str, stored: NamedImage, built: list[_Built], *, dry_run: bool, by_inputs: bool
    ) -> bool:
        """Return whether the swarm has all of the stored image, and it equals the build or has its inputs."""
        summaries = self._store.summarise(stored.digest)
        is_equal = summaries == sorted(summarise_inspected(each.inspected) for each in built)
        sources = combine_sources(filter(None, (each.sources for each in built)))
        has_sources = stored.inputs.startswith(sources)
        if not is_equal and not (
            by_inputs
            and has_sources
            and _have_same_settings(summaries, built)
            and self._identify(built) == stored.inputs
        ):
            return False
        if not dry_run:
            inputs = "" if has_sources else self._identify(built)
            try:
                self._store.commit(name, stored.digest, built=True, inputs=inputs)
            except ImageIncomplete:
                return False
        self._progress.note(
            f"{name}: {'unchanged' if is_equal else 'stays, because its inputs are unchanged'}"
        )
        return True

    def _identify(self, built: list[_Built]) -> str:
        """Return the identity of the inputs of an image's platforms; "" if it has none."""
        key = tuple(each.tag for each in built)
        if key not in self._inputs:
            sources = [
                each.sources
                for each in built
                if each.sources and each.sources == self._read_sources(each.options, each.sources.platform)
            ]
            self._inputs[key] = self._reader.identify(sources) if len(sources) == len(built) else ""
        return self._inputs[key]

    def _read_sources(self, options: Json, platform: str) -> BuildSources | None:
        with stage_contexts(options, self._own, lambda _names: None, self._secret_files) as staged:
            return self._reader.read_sources(staged, platform)

    def _upload(self, images: Mapping[str, tuple[str, list[_Built]]], *, dry_run: bool) -> dict[str, str]:
        builds = {each.tag: each for _, built in images.values() for each in built}
        with Scratch() as scratch:
            saved = self._read_new_layers(builds.values(), scratch)
            saved |= self._save([each for tag, each in builds.items() if tag not in saved], scratch)
            uploader = Uploader(self._store, scratch, self._progress)

            def upload(name: str, built: list[_Built]) -> str:
                prepared = uploader.prepare(name, [saved[each.tag] for each in built])
                if not dry_run:
                    bases = (find_base(self._engine, each.options, each.inspected) for each in built)
                    uploader.upload(
                        name, prepared, filter(None, bases), built=True, inputs=self._identify(built)
                    )
                return prepared.digest

            digests = {}
            for service, (name, built) in images.items():
                try:
                    digests[service] = upload(name, built)
                except LayerMissing:  # the swarm has lost a layer that was skipped
                    saved |= self._save(built, scratch)
                    digests[service] = upload(name, built)
        return digests

    def _read_new_layers(self, builds: Iterable[_Built], scratch: Scratch) -> dict[str, SavedImage]:
        """Return the images that need not be saved, by tag."""
        found = {}
        for tag, inspected, *_ in builds:
            layers = inspected["RootFS"].get("Layers")
            held = self._store.find_sizes(sorted(set(layers))) if layers else {}
            if new_layers.is_worthwhile(inspected, held):
                try:
                    found[tag] = new_layers.read_new_layers(self._engine, tag, inspected, held, scratch)
                except ImageError as err:
                    self._progress.note(f"reading all layers with docker save, because {err}")
                    break
        return found

    def _save(self, builds: list[_Built], scratch: Scratch) -> dict[str, SavedImage]:
        saved = self._read_saved({each.tag for each in builds}, scratch)
        if len(builds) > 1 and not _match_builds(saved, builds):
            saved = {tag: self._read_saved({tag}, scratch)[tag] for tag, *_ in builds}
        for tag, inspected, *_ in builds:
            if [diff_id for diff_id, _ in saved[tag].layers] != (inspected["RootFS"].get("Layers") or []):
                raise ImageError(
                    f"docker save returned a different image than {tag}: build on a Docker Engine"
                )
        return saved

    def _read_saved(self, tags: set[str], scratch: Scratch) -> dict[str, SavedImage]:
        if not tags:
            return {}
        images = read_archive(self._engine.save(sorted(tags), scratch.create()), "the saved build", scratch)
        saved = {tag: image for image in images for tag in image.names}
        if absent := tags - saved.keys():
            raise ImageError(f"the saved build is incomplete: docker save left out {min(absent)}")
        return saved
