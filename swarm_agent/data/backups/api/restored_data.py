"""``/swarm-agent/restored-data``: what is back after a restore, and continuing without the rest."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.views import time_text
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import GiveUpData
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.store import Store, rehearsal
from swarm_agent.data.api.volume_views import UndoneMigrationView, show_migration
from swarm_agent.data.backups.control import migrations
from swarm_agent.data.backups.restore import inventory, isolation
from swarm_agent.images import catalog


class GiveUpRequest(Spec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """``Names``: of volumes, or host paths."""

    names: tuple[str, ...] | None = None


class RestoredItemView(ApiAnswer, frozen=True, kw_only=True):
    """``Backup`` is the one that was restored or, while the item is restorable, the last known one.

    ``Volume``: the name that volume operations take. ``OptedOut``: it is declared to need no backup.
    """

    kind: str
    name: str
    state: inventory.DataState
    services: tuple[str, ...]
    backup: str
    saved_at: str | None
    age_seconds: int | None
    volume: str
    opted_out: bool


class RestoredDataView(ApiAnswer, frozen=True, kw_only=True):
    """``Rehearsal`` is empty, isolated or connected. ``Excluded``: why a rehearsal does not run a service."""

    rehearsal: str
    items: list[RestoredItemView]
    migrations: list[UndoneMigrationView]
    excluded: dict[str, str]


def _list_images(store: Store) -> Iterator[inventory.DataItem]:
    used = {
        s.spec.name or "": set(map(catalog.normalize, catalog.list_images(s.spec)))
        for s in store.services.all()
    }
    managers = {node.id for node in catalog.list_managers(store)}
    for image in sorted(store.images.all(), key=lambda one: one.id):
        users = tuple(sorted(name for name, own in used.items() if own & {image.id, *image.names}))
        if users and is_uploaded(image.id):
            state: inventory.DataState = "present" if managers.intersection(image.holders) else "missing"
            yield inventory.DataItem("image", (*image.names, image.id)[0], state, users)


def _show_item(item: inventory.DataItem, now: int) -> RestoredItemView:
    return RestoredItemView(
        kind=item.kind,
        name=item.name,
        state=item.state,
        services=item.services,
        backup=item.backup,
        volume=item.volume,
        opted_out=item.is_excluded,
        saved_at=time_text(item.saved_at) if item.saved_at else None,
        age_seconds=max(0, now - item.saved_at) // SECOND if item.saved_at else None,
    )


async def inspect(backend: Reader, _request: Request) -> Response:
    store = backend.store
    obstacles = {
        s.spec.name or "": isolation.find_obstacle(store, s.revision_id) for s in store.services.all()
    }
    view = RestoredDataView(
        rehearsal=rehearsal.get_mode(store),
        items=[_show_item(one, backend.now()) for one in (*inventory.list_data(store), *_list_images(store))],
        migrations=list(map(show_migration, migrations.list_all_undone(store))),
        excluded={name: text for name, text in obstacles.items() if text},
    )
    return json_response(msgspec.to_builtins(view))


async def parse_give_up(_backend: Reader, request: Request) -> GiveUpData:
    return GiveUpData(normalise(parse_json(await request.body()), GiveUpRequest).names or ())
