"""A listed service has the same bytes as a fresh rendering, whatever was listed before."""

import json

import msgspec

from swarm_agent.core.api import service_json, views
from swarm_agent.core.control.admission import held_everywhere
from tests.unit.access.identity_bed import FOREIGN, HIDDEN, Clients, plant_markers
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_ports import SSH, port, service, with_hosts


def render_all(store, *, with_status):
    rows = []
    for one in store.services.all():
        rows.append(views.service(one, nowhere=held_everywhere(store, one)))
        rows[-1] |= {"ServiceStatus": views.service_status(one, store)} if with_status else {}
    return msgspec.json.encode(rows).decode() + "\n"


def test_list_follows_every_input(tmp_path):
    async def story(home):
        backend, clients, seen = home.backend, Clients(home.backend), set()
        store = backend.store

        async def check_changed():
            for query in ("", "?status=true", ""):
                _, text = await clients.call("admin", "GET", f"/services{query}")
                assert text == render_all(store, with_status=bool(query))
            assert text not in seen
            seen.add(text)

        spec = service(port(22))
        assert (await home.ask("POST", "/services/create", spec))[0] == 201
        backend.settle()
        await check_changed()
        (row,) = store.services.all()
        with_hosts(home, SSH)
        await check_changed()
        assert store.services.get(row.id) is row
        backend.put(replace(row, spec=replace(row.spec, labels={"a": "b"})))
        await check_changed()
        await home.ask("DELETE", "/services/web")
        await check_changed()
        assert not service_json._entries[store]

    play(tmp_path, story)


def test_roles_share_no_rows(tmp_path):
    async def story(home):
        clients = Clients(home.backend)
        await plant_markers(home, tmp_path)
        for name in ("admin", "viewer", "deployer", "auditor") * 2:
            text = json.dumps(await clients.get(name, "/services?status=true"))
            assert (HIDDEN in text) == (name in ("admin", "deployer")), name
            assert (FOREIGN in text) == (name in ("admin", "auditor")), name

    play(tmp_path, story)
