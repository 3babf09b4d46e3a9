"""The ``build:`` sections of services, as instructions for the client, which builds on the user's engine.

1. A service without ``image:`` is built.
2. A service with both is built on request, and from then on while it runs a built image, unless it has
   ``pull_policy: always``. Services that name the same ``image:`` share the build.
3. With Compose's meaning, a new one is also built if its ``pull_policy`` forbids pulling or the
   registry lacks its image, as under Compose. A deployed one is not, or a mistyped tag would end its pulls.
4. A secret that only builds use is neither read nor stored: it stays with the client.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping

import msgspec

from swarm_agent.core.objects.images import UPLOAD_DOMAIN, complete_image, is_uploaded, parse_image
from swarm_agent.core.objects.remedies import SetOption
from swarm_agent.core.objects.spec import defaults
from swarm_agent.stacks.compose.containers import read_ulimits
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.names import StackNames
from swarm_agent.stacks.compose.short_forms import BUILD_ERROR, DEFAULT_CONTEXT, is_remote_context

NEVER_PULLED = ("build", "never")  # values of pull_policy
_PLATFORM = re.compile(r"[a-z0-9]+/[a-z0-9_]+(/[a-z0-9.]+)?", re.IGNORECASE)


class BuildOptions(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", omit_defaults=True):
    """The arguments of ``docker build``. Paths are the client's. Secrets are keyed by their id."""

    context: str
    dockerfile: str = ""
    dockerfile_inline: str = ""
    target: str = ""
    args: dict[str, str] = {}
    labels: dict[str, str] = {}
    secret_files: dict[str, str] = {}
    secret_variables: dict[str, str] = {}
    ssh: list[str] = []
    cache_from: list[str] = []
    cache_to: list[str] = []
    no_cache: bool = False
    no_cache_filter: list[str] = []
    additional_contexts: dict[str, str] = {}
    network: str = ""
    pull: bool = False
    shm_size: int = 0
    extra_hosts: list[str] = []
    isolation: str = ""
    ulimits: dict[str, str] = {}
    entitlements: list[str] = []
    tags: list[str] = []


class ServiceBuild(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """``image``: the name in the service's spec, to which the client adds the digest.

    ``secret_files``: the paths of all secrets of the project, which the client keeps out of the context.
    """

    service: str
    image: str
    platforms: tuple[str, ...]
    options: BuildOptions
    secret_files: tuple[str, ...] = ()


def read_builds(services: Mapping[str, ComposeFields], names: StackNames) -> dict[str, ServiceBuild]:
    """Return the builds by the services' keys. ``platforms`` is empty where the files state none."""
    builds: dict[str, ServiceBuild] = {}
    by_image: dict[str, ServiceBuild] = {}
    for key, service in services.items():
        if "build" not in service:
            continue
        image, mode = service.text("image"), service.reading.sources.build
        if image and mode != "all" and not (mode and _stays_built(key, service, names)):
            is_built = _decide_build(key, service, names, image)
        else:
            is_built = bool(mode)
        if is_built:
            builds[key] = _read_build(key, service, names)
            if image:
                by_image.setdefault(complete_image(image), builds[key])
    for key, service in services.items():
        if (
            key not in builds
            and by_image
            and (shared := by_image.get(complete_image(service.text("image") or "")))
        ):
            builds[key] = msgspec.structs.replace(shared, service=names.scoped(key))
    return {
        key: msgspec.structs.replace(build, platforms=_read_platform(services[key]) or build.platforms)
        for key, build in builds.items()
    }


def _decide_build(key: str, service: ComposeFields, names: StackNames, image: str) -> bool:
    """Return whether to build a service that has ``image:``, although the client did not ask for it."""
    reading, policy = service.reading, service.text("pull_policy")
    if not (reading.is_recommended and reading.sources.build):
        service.warn("build", "has no effect without --build, because the service also names an image")
        return False
    if policy != "always" and names.scoped(key) not in reading.sources.deployed:
        if policy in NEVER_PULLED:
            return True
        if image in reading.sources.absent_images:
            service.note("build", f"no registry offers {image}, so the service is built from now on")
            return True
        reading.buildable.add(image)
    service.note("build", f"the service pulls {image}: to build it instead, {SetOption('build')}")
    return False


def _stays_built(key: str, service: ComposeFields, names: StackNames) -> bool:
    deployed = service.reading.sources.deployed.get(names.scoped(key))
    if deployed is None or service.text("pull_policy") == "always":
        return False
    if is_uploaded(service.text("image") or ""):  # the file itself chooses a stored image
        return False
    running = defaults.container(deployed.task_template).image or ""
    return running.partition("@")[0] == _name_image(key, names)


def _name_image(key: str, names: StackNames) -> str:
    return f"{UPLOAD_DOMAIN}/{_to_component(names.stack)}/{_to_component(key)}:latest"


def find_build_only_secrets(
    services: Mapping[str, ComposeFields], built: Mapping[str, ServiceBuild]
) -> set[str]:
    """Return the keys of the secrets that these builds use and no service mounts."""
    sections = [section for key in built if (section := services[key].fields("build")) is not None]
    return _list_secrets(sections) - _list_secrets(list(services.values())) if sections else set()


def _list_secrets(users: list[ComposeFields]) -> set[str]:
    return {item.text("source") or "" for user in users for item in user.entries("secrets").values()}


def _read_build(key: str, service: ComposeFields, names: StackNames) -> ServiceBuild:
    given = service.fields("build")
    assert given is not None
    image = _name_image(key, names)
    if parse_image(f"{UPLOAD_DOMAIN}/stack/{_to_component(key)}") is None:
        service.error("build", f"{image[:100]} is not a valid name for an image: rename the service")
    if problem := given.text(BUILD_ERROR):
        service.error("build", problem)
        return ServiceBuild(
            service=names.scoped(key), image=image, platforms=(), options=BuildOptions(context="")
        )
    files = (one.fields.text("file") for one in names.declared["secrets"].values())
    build = ServiceBuild(
        service=names.scoped(key),
        image=image,
        platforms=_check_platforms(given, "platforms", given.texts("platforms") or ()),
        options=_read_options(given, names),
        secret_files=tuple(filter(None, files)),
    )
    given.finish()
    return build


def _to_component(name: str) -> str:
    """Image names allow no capitals, and fewer separators than the names of stacks and services."""
    return re.sub(r"[^a-z0-9]{2,}", "-", name.lower()).strip("-_.")


def _read_platform(service: ComposeFields) -> tuple[str, ...]:
    """The service's own ``platform:``, unless it names only a system."""
    platform = service.text("platform") or ""
    return _check_platforms(service, "platform", (platform,)) if "/" in platform else ()


def _check_platforms(given: ComposeFields, key: str, platforms: tuple[str, ...]) -> tuple[str, ...]:
    for platform in platforms:
        if not _PLATFORM.fullmatch(platform):
            given.error(key, f"{platform!r} is not a valid platform: write it like linux/amd64")
    return platforms


def _read_options(given: ComposeFields, names: StackNames) -> BuildOptions:
    variables = given.reading.sources.environment
    context = given.text("context") or given.text(DEFAULT_CONTEXT) or ""
    dockerfile, inline = given.text("dockerfile") or "", given.text("dockerfile_inline") or ""
    if dockerfile and inline:
        given.error("dockerfile_inline", "dockerfile and dockerfile_inline cannot both be set")
    if dockerfile and not is_remote_context(context):
        dockerfile = posixpath.join(context, dockerfile)
    contexts = given.labels("additional_contexts") or {}
    if any(value.startswith("service:") for value in contexts.values()):
        given.error(
            "additional_contexts",
            "a context of the form service:NAME is not supported. Use one Dockerfile with several "
            "stages, and select the stage with target",
        )
    attestations = [key for key in ("provenance", "sbom") if (given.text(key) or "false").lower() != "false"]
    given.ignore(**dict.fromkeys(attestations, "attestations are not uploaded"))
    args = {
        name: variables.get(name) if value is None else value
        for name, value in (given.pairs("args") or {}).items()
    }
    files, secret_variables = _read_secrets(given, names)
    privileged = ["security.insecure"] if given.truth("privileged") else []
    return BuildOptions(
        context=context,
        dockerfile=dockerfile,
        dockerfile_inline=inline,
        target=given.text("target") or "",
        args={name: value for name, value in args.items() if value is not None},
        labels=given.labels("labels") or {},
        secret_files=files,
        secret_variables=secret_variables,
        ssh=[f"{name}={path}" if path else name for name, path in (given.pairs("ssh") or {}).items()],
        cache_from=list(given.texts("cache_from") or ()),
        cache_to=list(given.texts("cache_to") or ()),
        no_cache=bool(given.truth("no_cache")),
        no_cache_filter=list(given.texts("no_cache_filter") or ()),
        additional_contexts=contexts,
        network=given.text("network") or "",
        pull=bool(given.truth("pull")),
        shm_size=given.size("shm_size") or 0,
        extra_hosts=[
            f"{name}:{each}" for name, found in given.lists("extra_hosts").items() for each in found
        ],
        isolation=given.text("isolation") or "",
        ulimits={limit.name or "": f"{limit.soft}:{limit.hard}" for limit in read_ulimits(given)},
        entitlements=[*(given.texts("entitlements") or ()), *privileged],
        tags=list(given.texts("tags") or ()),
    )


def _read_secrets(given: ComposeFields, names: StackNames) -> tuple[dict[str, str], dict[str, str]]:
    """Return the paths of those in files, and the variables of the others."""
    files, variables = {}, {}
    for item in given.entries("secrets").values():
        source = item.text("source") or ""
        name = item.text("target") or source
        item.ignore(**dict.fromkeys(("uid", "gid", "mode"), "set it in the Dockerfile's RUN --mount"))
        item.finish()
        declared = names.declared["secrets"].get(source)
        if declared is None:
            item.error("source", f"secret {source} is not declared in the top-level section secrets")
            continue
        file, variable = declared.fields.text("file"), declared.fields.text("environment")
        if declared.external or bool(file) == bool(variable):
            item.error(
                "source",
                f"a build needs secret {source} to have exactly one of the fields file and environment",
            )
        elif file:
            files[name] = file
        elif variable in given.reading.sources.environment:
            variables[name] = variable or ""
        else:
            declared.fields.error("environment", f"variable {variable} is not set")
    return files, variables
