"""The declaring routes apply options with the caller's rights, and survive a repeated request."""

import json

import pytest

from swarm_agent.core.api.write_keys import KEY_HEADER
from tests.unit.access.identity_bed import ADMIN, FOREIGN, Clients, encode, plant_markers
from tests.unit.core.api.backend_double import play

WEB = {"name": "web", "image": "web:1", "resolve_image": "never"}


async def declare(home, kind, headers=None, **options):
    return await home.ask("POST", f"/swarm-agent/declare/{kind}", {"Options": options}, headers=headers or {})


def test_each_kind_is_created_once(tmp_path):
    tasks = {
        "network": {"name": "net", "attachable": True},
        "secret": {"name": "key", "data": encode("one")},
        "config": {"name": "site", "data": encode("two")},
        "service": WEB | {"networks": ["net"], "secrets": [{"secret_name": "key"}]},
    }

    async def story(home):
        for kind, options in tasks.items():
            for is_first in (True, False):
                status, body = await declare(home, kind, **options)
                assert (status, body["Result"]["changed"]) == (200, is_first), body
                home.backend.settle()

    play(tmp_path, story)


def test_repeated_request_forces_one_update_and_reports_it(tmp_path):
    async def story(home):
        await declare(home, "service", **WEB)
        key = {KEY_HEADER: f"{home.backend.store.index}.{'a' * 32}"}
        for _attempt in range(2):
            _status, body = await declare(home, "service", key, **WEB, force_update=True)
            assert body["Result"]["changed"]
        assert (await home.get("/services/web"))["Spec"]["TaskTemplate"]["ForceUpdate"] == 1

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("kind", "options", "option"),
    [
        ("service", WEB | {"of_tomorrow": 1}, "of_tomorrow"),
        ("service", WEB | {"limits": {"gpus": 1}}, "limits.gpus"),
        ("service", WEB | {"args": [None]}, "args[0]"),
        ("service", WEB | {"limits": {"cpus": 1e300}}, "limits.cpus"),
        ("service", WEB | {"command": "x" * 200_000}, "command"),
        ("service", WEB | {"ulimits": ["nofile=" + "9" * 5000]}, "ulimits[0]"),
        ("service", WEB | {"networks": [""]}, "networks[0]"),
        ("service", WEB | {"networks": [{"name": "a", "options": 3}]}, "networks[0].options"),
        ("service", WEB | {"cap_add": ["NOPE"]}, "cap_add[0]"),
        ("service", WEB | {"env_files": ["/etc/passwd"]}, "env_files[0]"),
        ("secret", {"name": "key", "data_src": "/etc/passwd"}, "data_src"),
        ("network", {"name": ""}, "name"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_refusal_names_the_option(tmp_path, kind, options, option):
    async def story(home):
        status, body = await declare(home, kind, **options)
        assert (status, body["option"]) == (400, option), body

    play(tmp_path, story)


def test_identities_get_only_what_their_own_requests_would(tmp_path):
    async def story(home):
        await plant_markers(home, tmp_path)
        clients = Clients(home.backend)

        async def ask(identity, kind, **options):
            status, text = await clients.call(
                identity, "POST", f"/swarm-agent/declare/{kind}", {"Options": options}
            )
            assert ADMIN not in text
            return status, text

        assert (await ask("viewer", "service", name="shop_web", replicas=2))[0] == 403
        assert (await ask("deployer", "config", name="shop_conf", data=encode("new")))[0] == 200
        status, text = await ask("deployer", "service", name=f"{FOREIGN}_web", state="absent")
        assert (status, json.loads(text)["Result"]["changed"]) == (200, False)
        for identity, name in (
            ("viewer", "shop_key"),
            ("auditor", "shop_key"),
            ("deployer", f"{FOREIGN}_key"),
        ):
            secret = next(home.backend.store.secrets.by("name", name))
            right = next(home.backend.store.contents.by("owner", secret.id)).data.decode()
            answers = {await ask(identity, "secret", name=name, data=encode(one)) for one in (right, "wrong")}
            assert [status for status, _text in answers] == [403], answers

    play(tmp_path, story)
