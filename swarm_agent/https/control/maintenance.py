"""Finds and checks the configs that routes use as their maintenance pages. Pure."""

from __future__ import annotations

from swarm_agent.access.policy.references import is_usable
from swarm_agent.access.policy.walk import Scope
from swarm_agent.core.control.names import meant
from swarm_agent.core.objects.errors import Conflict, InvalidSpec
from swarm_agent.core.objects.labels.http_routes import ANY_HOST, list_pages
from swarm_agent.core.objects.labels.route_responses import check_page
from swarm_agent.core.objects.stored.records import Config, Content, Secret, Service
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy


def find_config(view: View, service: Service, name: str) -> Config | None:
    policy = find_policy(view, service.spec.labels)
    for full_name in meant(service, name):
        for config in view.configs.by("name", full_name.lower()):
            if policy is None or is_usable(Scope(view, policy.id, policy.spec), config, policy.spec.configs):
                return config
    return None


def read_page(view: View, service: Service, name: str) -> bytes:
    """Return the latest version of a route's page. Raises ValueError."""
    config = find_config(view, service, name)
    content = view.contents.get(f"{config.id}.{config.number}") if config is not None else None
    if config is None or content is None:
        raise ValueError(f"there is no config {name} that the service may use")
    try:
        check_page(content.data)
    except ValueError as err:
        raise ValueError(f"config {config.spec.name} cannot be a maintenance page, because {err}") from None
    return content.data


def find_errors(view: View, service: Service) -> dict[str, str]:
    """Return the reason for each label that names an unusable page."""
    errors = {}
    for label, name in list_pages(service.spec.labels).items():
        try:
            read_page(view, service, name)
        except ValueError as err:
            errors[label] = str(err)
    return errors


def list_warnings(view: View, service: Service) -> list[str]:
    """A rollback or a changed policy can take a page away."""
    return [
        f"label {label}: {error}, so the proxy uses its own page"
        for label, error in find_errors(view, service).items()
    ]


def check_service(view: View, service: Service) -> None:
    """Raise InvalidSpec if the change names an unusable page."""
    stored, labels = view.services.get(service.id), service.spec.labels
    for label, error in find_errors(view, service).items():
        if stored is None or stored.spec.labels.get(label) != labels[label]:
            name = list_pages(labels)[label]
            missing = () if find_config(view, service, name) else (Conflict("missing", "config", name),)
            raise InvalidSpec(f"label {label}: {error}", f"Labels['{label}']").with_conflicts(*missing)


def uses_config(view: View, service: Service, owner: Secret | Config) -> bool:
    found = (find_config(view, service, name) for name in list_pages(service.spec.labels).values())
    return any(config is not None and config.id == owner.id for config in found)


def check_new_version(view: View, version: Content) -> None:
    """Raise InvalidSpec if the data would replace a route's page with one that the proxy cannot serve."""
    config = view.configs.get(version.owner)
    if config and any(uses_config(view, one, config) for one in view.services.by("http-host", ANY_HOST)):
        try:
            check_page(version.data)
        except ValueError as err:
            raise InvalidSpec(
                f"a route uses config {config.spec.name} as its maintenance page, but {err}"
            ) from None
