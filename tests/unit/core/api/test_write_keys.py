"""A request with an idempotency key is applied once, and each repetition gets the first result."""

import asyncio
import base64
import json

import h11
import pytest

from swarm_agent.core.api import write_keys
from swarm_agent.core.http.server import Request
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.identity_records import ClientCredential
from swarm_agent.core.objects.stored.receipt_records import WriteReceipt
from swarm_agent.core.raft import OutcomeUnknown
from swarm_agent.core.store import Store, StoreEntry, encode_entry, receipts
from tests.unit.core.api.backend_double import NODE_ID, play

WEB = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}
JOB = {**WEB, "Name": "job", "Mode": {"ReplicatedJob": {}}}
SECRET = {"Name": "key", "Data": base64.b64encode(b"one").decode()}
NET = {"Name": "net", "Driver": "overlay"}
VERSIONS = "/swarm-agent/secrets/key/versions"
DATA = {"Data": SECRET["Data"]}


def build_stack(image):
    service = {"Name": "shop_app", "Labels": {"com.docker.stack.namespace": "shop"}}
    return {"Spec": {"Services": [{**service, "TaskTemplate": {"ContainerSpec": {"Image": image}}}]}}


def make_key(home):
    return {"Idempotency-Key": write_keys.make_key(home.backend)}


def list_rows(home):
    return [row for table in home.backend.store.tables.values() for row in table.all()]


async def add_secret(home):
    assert (await home.ask("POST", "/secrets/create", SECRET))[0] == 201


def lose_leadership_after_commit(home):
    """The next entry is applied, but its proposer never learns that."""
    propose = home.backend.propose

    async def fail(*arguments):
        home.backend.propose = propose
        await propose(*arguments)
        raise OutcomeUnknown

    home.backend.propose = fail


WRITES = [
    ("POST", "/services/create", {**WEB, "Name": "other"}),
    ("POST", "/services/web/update?version={web}", {**WEB, "Labels": {"a": "c"}}),
    ("POST", "/services/web/update?version={web}&rollback=previous", WEB),
    ("DELETE", "/services/web", None),
    ("POST", "/swarm-agent/services/job/run", None),
    ("POST", "/swarm-agent/services/job/abandon", None),
    ("POST", "/swarm-agent/services/web/runs", {"Cmd": ["true"]}),
    ("POST", "/swarm-agent/services/control", {"Action": "stop", "Services": ["web"]}),
    ("POST", "/secrets/create", {**SECRET, "Name": "other"}),
    ("POST", VERSIONS, DATA),
    ("DELETE", "/secrets/key", None),
    ("POST", "/networks/create", {**NET, "Name": "other"}),
    ("DELETE", "/networks/net", None),
    ("POST", f"/nodes/{NODE_ID}/update?version={{node}}", {"Role": "manager", "Availability": "pause"}),
    ("POST", "/swarm-agent/stacks/shop/deploy", build_stack("app:3")),
    ("POST", "/swarm-agent/stacks/shop/rollback", {"To": 1}),
    ("DELETE", "/swarm-agent/stacks/shop", None),
    ("POST", "/swarm-agent/trusted-fronts", {"Headers": ["192.0.2.7"]}),
    ("POST", "/swarm-agent/identities/ci", {"Role": "admin", "Expires": "2099-01-01"}),
    ("POST", "/swarm-agent/policies", {"Policies": {"other": {}}}),
]


@pytest.mark.parametrize(("method", "path", "body"), WRITES)
def test_result_is_committed_with_the_write(tmp_path, method, path, body):
    async def story(home):
        home.backend.controllers  # noqa: B018 - the leader's
        for where, spec in (("services", WEB), ("services", JOB), ("secrets", SECRET), ("networks", NET)):
            assert (await home.ask("POST", f"/{where}/create", spec))[0] == 201
        for image in ("app:1", "app:2"):
            assert (await home.ask("POST", "/swarm-agent/stacks/shop/deploy", build_stack(image)))[0] == 200
        store = home.backend.store
        await home.ask(
            "POST", f"/services/web/update?version={store.index - 5}", {**WEB, "Labels": {"a": "b"}}
        )
        web = (await home.get("/services/web"))["Version"]["Index"]
        target, key = path.format(web=web, node=store.nodes.get(NODE_ID).version), make_key(home)
        lose_leadership_after_commit(home)
        first = await home.ask(method, target, body, headers=key)
        index = store.index
        assert first[0] < 300, first
        assert len(store.tables[WriteReceipt]) == 1
        assert (await home.ask(method, target, body, headers=key), store.index) == (first, index)

    play(tmp_path, story)


def test_repetition_has_the_warnings_about_the_new_state(tmp_path):
    async def story(home):
        key = make_key(home)
        tiny = {"Limits": {"MemoryBytes": 5 << 20}}
        spec = {**WEB, "TaskTemplate": {**WEB["TaskTemplate"], "Resources": tiny}}
        first = await home.ask("POST", "/services/create", spec, headers=key)
        assert first[1]["Warnings"]
        assert await home.ask("POST", "/services/create", spec, headers=key) == first

    play(tmp_path, story)


def test_repetition_waits_for_the_attempt_in_flight(tmp_path):
    async def story(home):
        await add_secret(home)
        propose, proposals, key = home.backend.propose, [], make_key(home)

        async def delay(*arguments):
            proposals.append(arguments)
            await asyncio.sleep(0.05)
            return await propose(*arguments)

        home.backend.propose = delay
        results = await asyncio.gather(*(home.ask("POST", VERSIONS, DATA, headers=key) for _ in range(3)))
        assert (results, len(proposals)) == ([(201, {"Number": 2})] * 3, 1)

    play(tmp_path, story)


def test_entry_of_an_abandoned_attempt_wins(tmp_path):
    async def story(home):
        await add_secret(home)
        backend, key, pending = home.backend, make_key(home), []
        propose = backend.propose

        async def hold(groups, *_):
            pending.append(encode_entry(StoreEntry(backend.now(), groups)))
            raise OutcomeUnknown

        backend.propose = hold
        status, error = await home.ask("POST", VERSIONS, DATA, headers=key)
        assert (status, error["cause"]) == (503, "outcome_unknown")
        backend.propose = propose
        backend.before_write = lambda: backend.store.apply(backend.store.index + 1, 1, pending[0])
        assert await home.ask("POST", VERSIONS, DATA, headers=key) == (201, {"Number": 2})
        assert len(backend.store.contents) == 2

    play(tmp_path, story)


def test_key_of_another_request_is_refused(tmp_path):
    async def story(home):
        await add_secret(home)
        key = make_key(home)
        await home.ask("POST", VERSIONS, DATA, headers=key)
        before = list_rows(home)
        for request in (("POST", VERSIONS, {"Data": "dHdv"}), ("DELETE", "/secrets/key", None)):
            status, error = await home.ask(*request, headers=key)
            assert (status, error["cause"], list_rows(home)) == (422, "key_reused", before)

    play(tmp_path, story)


def test_identities_do_not_share_keys(tmp_path):
    async def story(home):
        text = write_keys.make_key(home.backend)
        await add_secret(home)
        await home.ask("POST", VERSIONS, DATA, headers={"Idempotency-Key": text})
        head = h11.Request(method="POST", target=VERSIONS, headers=[("Host", "swarm")])
        request = Request(head, None, json.dumps(DATA, separators=(",", ":")).encode())
        assert (await write_keys.recall(home.backend, request, text)).status == 201
        request.credential = ClientCredential("ci", "SHA256:x")
        assert await write_keys.recall(home.backend, request, text) is None

    play(tmp_path, story)


def test_refusals_and_dry_runs_store_nothing(tmp_path):
    async def story(home):
        key = make_key(home)
        assert (await home.ask("POST", VERSIONS, DATA, headers=key))[0] == 404
        await add_secret(home)
        assert (await home.ask("POST", f"/swarm-agent/dry-run{VERSIONS}", DATA, headers=key))[0] == 201
        assert not home.backend.store.tables[WriteReceipt]
        assert await home.ask("POST", VERSIONS, DATA, headers=key) == (201, {"Number": 2})

    play(tmp_path, story)


@pytest.mark.parametrize("bound", ["count", "age"])
def test_request_beyond_the_bound_is_refused(tmp_path, monkeypatch, bound):
    monkeypatch.setattr(receipts, "MAX_RECEIPTS", 2)

    async def story(home):
        await add_secret(home)
        store, old = home.backend.store, make_key(home)
        await home.ask("POST", VERSIONS, DATA, headers=old)
        if bound == "age":
            store.apply(store.index + 1, 1, encode_entry(StoreEntry(store.now + 3601 * SECOND, ())))
        for _ in range(2 if bound == "count" else 0):
            assert (await home.ask("POST", VERSIONS, DATA, headers=make_key(home)))[0] == 201
        copy = Store()
        copy.restore(store.index, store.snapshot())
        assert copy.tables[WriteReceipt].rows == store.tables[WriteReceipt].rows
        before = list_rows(home)
        status, error = await home.ask("POST", VERSIONS, DATA, headers=old)
        assert (status, error["cause"], list_rows(home)) == (410, "key_expired", before)
        assert (await home.ask("POST", VERSIONS, DATA, headers=make_key(home)))[0] == 201

    play(tmp_path, story)


def test_large_response_is_reported_as_lost(tmp_path, monkeypatch):
    monkeypatch.setattr(write_keys, "MAX_RESPONSE_BYTES", 1)

    async def story(home):
        await add_secret(home)
        key = make_key(home)
        assert await home.ask("POST", VERSIONS, DATA, headers=key) == (201, {"Number": 2})
        status, error = await home.ask("POST", VERSIONS, DATA, headers=key)
        assert (status, error["cause"], len(home.backend.store.contents)) == (500, "response_lost", 2)

    play(tmp_path, story)


@pytest.mark.parametrize(("key", "status"), [("abc", 400), ("1.short", 400), (f"999999.{'a' * 16}", 410)])
def test_bad_key_is_refused(tmp_path, key, status):
    async def story(home):
        found, _ = await home.ask("POST", "/secrets/create", SECRET, headers={"Idempotency-Key": key})
        assert (found, len(home.backend.store.secrets)) == (status, 0)

    play(tmp_path, story)


def test_response_invites_keys_with_the_index(tmp_path):
    async def story(home):
        async def read_index():
            headers = dict((await home.client._exchange("GET", "/secrets", None, {})).headers)
            return headers.get(b"swarm-write-index") or headers.get(b"Swarm-Write-Index")

        assert int(await read_index()) == home.backend.store.index

    play(tmp_path, story)
