"""``/secrets`` and ``/configs``, and our own calls for the versions of their contents."""

from __future__ import annotations

from typing import Any

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.filters import RowFilter, by_labels, by_prefix, by_value, keep, parse_filters
from swarm_agent.core.api.query import given_id, version_of
from swarm_agent.core.api.resolve import content_of, resolve_as_docker
from swarm_agent.core.api.versions import TEMPLATES, must_have
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects import commands
from swarm_agent.core.objects.commands import AnyCommand
from swarm_agent.core.objects.spec import contents
from swarm_agent.core.objects.spec.normalise import Malformed, normalise, parse_json
from swarm_agent.core.objects.spec.specs import ConfigSpec, SecretSpec
from swarm_agent.core.objects.stored.records import Config, Secret
from swarm_agent.core.store import Store

_TESTS: dict[str, RowFilter[Any]] = {
    "id": by_prefix(lambda o: o.id),
    "name": by_prefix(lambda o: (o.spec.name or "").lower(), str.lower),
    "names": by_value(lambda o: (o.spec.name or "").lower(), str.lower),
    "label": by_labels(lambda o: o.spec.labels),
}


class SecretHandlers:
    """The handlers of one kind; ``kind`` is Secret or Config."""

    def __init__(self, kind: type[Secret | Config]) -> None:
        self._kind: type[Any] = kind
        self._word = kind.__name__.lower()
        secret = kind is Secret
        self._spec: type[Any] = SecretSpec if secret else ConfigSpec
        self._create: type[Any] = commands.CreateSecret if secret else commands.CreateConfig
        self._update: type[Any] = commands.UpdateSecretLabels if secret else commands.UpdateConfigLabels
        self._remove: type[Any] = commands.RemoveSecret if secret else commands.RemoveConfig
        self._add_version: type[Any] = commands.AddSecretVersion if secret else commands.AddConfigVersion

    async def list_(self, backend: Reader, request: Request) -> Response:
        filters = parse_filters(request.query.get("filters", ""), _TESTS)
        rows = keep(backend.store.tables[self._kind].all(), filters, _TESTS)
        return json_response([self._shown(row, backend.store) for row in rows])

    async def inspect(self, backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG002
        return json_response(self._shown(resolve_as_docker(backend.store, self._kind, wanted), backend.store))

    async def parse_create(self, backend: Reader, request: Request) -> AnyCommand:  # noqa: ARG002
        spec = normalise(parse_json(await request.body()), self._spec)
        if spec.templating is not None:
            must_have(request.api_version, TEMPLATES, f"{self._word} templating")
        command: AnyCommand = self._create(spec, given_id(request))
        return command

    async def parse_update(self, backend: Reader, request: Request, wanted: str) -> AnyCommand:  # noqa: ARG002
        version = version_of(request, self._word)
        command: AnyCommand = self._update(
            wanted, version, normalise(parse_json(await request.body()), self._spec)
        )
        return command

    async def parse_remove(self, backend: Reader, request: Request, wanted: str) -> AnyCommand:  # noqa: ARG002
        command: AnyCommand = self._remove(wanted)
        return command

    async def parse_add_version(self, backend: Reader, request: Request, wanted: str) -> AnyCommand:  # noqa: ARG002
        raw = parse_json(await request.body())
        given = (
            next((v for k, v in raw.items() if k.lower() == "data"), None) if isinstance(raw, dict) else None
        )
        if not isinstance(given, str):
            raise Malformed('the body must be {"Data": "<base64>"}', "Data")
        command: AnyCommand = self._add_version(wanted, contents.decoded(given))
        return command

    def _shown(self, owner: Secret | Config, store: Store) -> dict[str, Any]:
        return views.content_owner(owner, None if self._kind is Secret else content_of(store, owner))


SECRETS = SecretHandlers(Secret)
CONFIGS = SecretHandlers(Config)
