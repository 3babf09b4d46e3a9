"""Identities and keys that leave the inventory, and keys that await confirmation."""

import asyncio

import pytest

from swarm_agent.access.identities import changes
from swarm_agent.access.identities.authentication import AccessRefused, authenticate
from swarm_agent.access.identities.keys import parse_ssh_key
from swarm_agent.cli.identities import print_unconfirmed
from swarm_agent.core.ca.ca import make_request
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity, IdentityKey
from tests.lib.ansible_modules import run_module
from tests.unit.access.test_identities import PATH, VIEWER, make_ssh_key, swarmctl
from tests.unit.core.api.backend_double import play, replace

CERTIFICATE = "SHA256:certificate"


def entry(*ssh_keys, **more):
    return {"role": "viewer", "stacks": ["shop"], "expires": "2090-01-01", "ssh_keys": ssh_keys, **more}


class Swarm:
    def __init__(self, home, capsys):
        self.home, self._capsys = home, capsys
        self.rows = home.backend.store.tables[Identity]
        home.engine.answers["/info"] = lambda call: call.whole(b"{}")

    async def declare(self, owner="inventory", *, check=False, **identities):
        options = {"identities": identities, "owner": owner, "check": check}
        return await asyncio.to_thread(run_module, self._capsys, self.home.path, "swarm_identity", **options)

    def add_certificate(self, name):
        row = self.rows.get(name)
        self.home.backend.put(row.with_keys((*row.all_keys, IdentityKey(fingerprint=CERTIFICATE))))

    def find_refusal(self, name, key):
        backend = self.home.backend
        fingerprint = key if key == CERTIFICATE else parse_ssh_key(key).fingerprint
        try:
            authenticate(backend.store, ClientCredential(name, fingerprint), backend.now())
        except AccessRefused as error:
            return str(error)
        return ""

    def accepts(self, name, *keys):
        return [not self.find_refusal(name, key) for key in keys]


@pytest.fixture
def run(tmp_path, capsys):
    return lambda story: play(tmp_path, lambda home: story(Swarm(home, capsys)))


def test_deleted_identity_is_suspended_until_it_returns(run, capsys):
    async def story(swarm):
        key = make_ssh_key()
        await swarm.declare(ann=entry(key))
        swarm.add_certificate("ann")
        preview = await swarm.declare(check=True)
        assert "ann: suspended identity ann" in preview["diff"]["prepared"]
        assert swarm.accepts("ann", key, CERTIFICATE) == [True, True]
        assert (await swarm.declare())["changes"] == preview["changes"]
        for one in (key, CERTIFICATE):
            assert "deleted from the inventory" in swarm.find_refusal("ann", one)
        again = await swarm.declare()
        assert (again["changed"], again.get("warnings", [])) == (False, [])

        await swarmctl(swarm.home, "set", "ann", "--expires", "1d")
        assert "warning: identity ann is suspended" in capsys.readouterr().out
        await swarmctl(swarm.home, "ls")
        assert capsys.readouterr().out.split()[-1] == "suspended"
        swarm.home.backend.describe_tls_port = lambda _host: (2376, "")
        request = {"CSR": make_request()[1].decode()}
        assert "is suspended" in (await swarm.home.refusal("POST", f"{PATH}/ann/certificates", request))[1]
        assert (
            "is suspended"
            in (await swarm.home.refusal("POST", f"{PATH}/ann/confirm", {"Key": CERTIFICATE}))[1]
        )

        assert [(await swarm.declare(ann=entry(key)))["changed"] for _ in range(2)] == [True, False]
        assert swarm.accepts("ann", key, CERTIFICATE) == [True, True]

    run(story)


def test_owner_suspends_only_what_it_has_declared(run):
    async def story(swarm):
        own, shared, manual = (make_ssh_key() for _ in range(3))
        await swarm.home.ask("POST", f"{PATH}/ann", {**VIEWER, "SSHKeys": [manual]})
        await swarm.home.ask("POST", f"{PATH}/manual", VIEWER)
        await swarm.declare(ann=entry(own, shared))
        await swarm.declare("other", ann=entry(shared), bob=entry())
        assert swarm.accepts("ann", own, shared, manual) == [True, True, True]
        await swarm.declare(ann=entry())
        assert swarm.accepts("ann", own, shared, manual) == [False, True, True]
        assert "this key of identity ann is suspended" in swarm.find_refusal("ann", own)
        first, second = (await swarm.declare())["warnings"]
        assert first.endswith("still declare it: other")
        assert "keep their access: manual." in second
        assert not (await swarm.declare(None))["changed"]
        assert not any(row.suspended for row in swarm.rows.all())
        await swarm.declare("other")
        assert sorted(row.id for row in swarm.rows.all() if row.suspended) == ["ann", "bob"]

    run(story)


def test_key_follows_its_entry(run):
    async def story(swarm):
        key = make_ssh_key()
        await swarm.declare(ann=entry(key))
        assert "already belongs to identity ann" in (await swarm.declare("other", bob=entry(key)))["msg"]
        assert "also listed for ann" in (await swarm.declare(ann=entry(key), bob=entry(key)))["msg"]
        for check in (True, False):
            assert (
                "bob: created identity bob" in (await swarm.declare(bob=entry(key), check=check))["changes"]
            )
        assert swarm.accepts("bob", key) + swarm.accepts("ann", key) == [True, False]

    run(story)


@pytest.mark.parametrize("command", ["revoke", "rm"])
def test_suspended_key_can_be_revoked(run, command):
    async def story(swarm):
        key = make_ssh_key()
        await swarm.declare(ann=entry(key))
        await swarm.declare()
        await swarmctl(swarm.home, command, "ann")
        await swarm.declare(ann=entry(key))
        assert "was revoked" in swarm.find_refusal("ann", key)

    run(story)


def test_suspended_keys_make_room_and_invalid_entries_delay_no_suspension(run):
    async def story(swarm):
        await swarm.declare(ann=entry(*(make_ssh_key() for _ in range(changes.MAX_KEYS))))
        await swarm.declare(ann=entry(key := make_ssh_key()))
        assert (swarm.accepts("ann", key), len(swarm.rows.get("ann").all_keys)) == ([True], changes.MAX_KEYS)
        assert "lower-case" in (await swarm.declare(""))["msg"]
        assert "is not a date" in (await swarm.declare(bob=entry(expires="never")))["msg"]
        assert swarm.rows.get("ann").suspended

    run(story)


def test_identities_from_before_level_15_are_adopted(run):
    async def story(swarm):
        kept, early, late = (make_ssh_key() for _ in range(3))
        await swarm.declare(ann=entry(kept, early, late), bob=entry())
        for row in list(swarm.rows.all()):
            keys = tuple(replace(key, owners=(), by_hand=False) for key in row.keys)
            swarm.home.backend.put(replace(row, owners=(), keys=keys))

        assert "keep their access: bob." in (await swarm.declare(ann=entry(kept)))["warnings"][0]
        assert swarm.accepts("ann", kept, early, late) == [True, False, False]
        await swarm.declare()
        assert [swarm.rows.get(name).suspended for name in ("ann", "bob")] == [True, False]

    run(story)


@pytest.mark.parametrize("by_module", [False, True])
def test_each_key_is_confirmed_separately(run, by_module, capsys):
    async def story(swarm):
        listed, manual = make_ssh_key(), make_ssh_key()
        await swarm.home.ask("POST", f"{PATH}/ann", {**VIEWER, "SSHKeys": [manual]})
        await swarm.declare(ann=entry(listed))
        swarm.add_certificate("ann")
        swarm.home.backend.put(swarm.rows.get("ann").unconfirm_keys())
        assert not swarm.rows.get("ann").keys  # all that an older manager reads
        await swarm.declare(ann=entry(listed))
        assert swarm.accepts("ann", listed, manual, CERTIFICATE) == [True, False, False]
        if by_module:
            report = await asyncio.to_thread(
                run_module, capsys, swarm.home.path, "swarm_restore_report", wait_for="nodes", wait_timeout=0
            )
            named = {line.split()[-1] for line in report["unconfirmed"]}
            assert named == {CERTIFICATE, parse_ssh_key(manual).fingerprint}
            ann = entry(listed, confirmed_keys=[CERTIFICATE, "SHA256:gone"])
            results = [await swarm.declare(ann=ann, check=check) for check in (True, False, False)]
            assert [one["changed"] for one in results] == [True, True, False]
            assert "has no key SHA256:gone" in results[0]["warnings"][0]
        else:
            advice = swarm.find_refusal("ann", CERTIFICATE).partition("swarmctl identity ")[2]
            await asyncio.to_thread(print_unconfirmed, swarm.home.path)
            assert [advice in line for line in capsys.readouterr().out.splitlines()].count(True) == 1
            await swarmctl(swarm.home, *advice.split())
        assert swarm.accepts("ann", listed, manual, CERTIFICATE) == [True, False, True]
        assert (await swarm.home.refusal("POST", f"{PATH}/ann/confirm", {"Key": ""}))[0] == 404

    run(story)


def test_advised_command_confirms_a_key(run):

    async def story(swarm):
        await swarm.declare(ann=entry())
        swarm.add_certificate("ann")
        before = swarm.rows.get("ann")
        swarm.home.backend.put(before.unconfirm_keys())
        await swarmctl(
            swarm.home, *swarm.find_refusal("ann", CERTIFICATE).partition("swarmctl identity ")[2].split()
        )
        assert (swarm.rows.get("ann").keys, swarm.rows.get("ann").inactive_keys) == (before.keys, ())

    run(story)
