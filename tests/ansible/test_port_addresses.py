"""The addresses of ports in swarm_service and swarm_stack."""

import functools

import pytest

from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play
from tests.unit.stacks.api.test_private_ports import LOCAL, MIXED, SERVED, build_file, list_served

PUBLIC = {"published_port": 81, "target_port": 80}
PRIVATE = {"published_port": 82, "target_port": 80, "host_ip": "127.0.0.1"}
COMMON = {"name": "x", "wait": False, "resolve_image": "never"}


def test_service_keeps_addresses_until_publish_changes(tmp_path, capsys):
    async def scenario(home):
        modules = Modules(home, capsys)
        run = functools.partial(modules.run, "swarm_service", image="a", exclusive=False, **COMMON)
        more = [PRIVATE, PRIVATE | {"host_ip": "::1"}, {"target_port": 90, "host_ip": "127.0.0.1"}]
        both = {"82/tcp": f"{LOCAL} ::1/128", "30000/tcp": LOCAL}
        for options, expected in (
            ({"publish": [PUBLIC, PRIVATE]}, SERVED),
            ({"labels": {"a": "b"}}, SERVED),
            ({"publish": [PUBLIC, PRIVATE], "mode": "global", "recreate": True}, SERVED),
            ({"publish": more, "labels": {}}, both),
            ({"publish": [PUBLIC]}, {"81/tcp": ""}),
        ):
            assert [(await run(**options)).get("changed") for _ in range(2)] == [True, False], options
            home.backend.settle()
            assert list_served(modules) == expected

    play(tmp_path, scenario)


def test_private_port_opens_only_with_a_host_ip_for_all_addresses(tmp_path, capsys):
    async def scenario(home):
        modules = Modules(home, capsys)
        run = functools.partial(modules.run, "swarm_service", image="a", **COMMON)
        await run(publish=[PUBLIC | {"host_ip": "127.0.0.1"}])
        assert "would become public" in (await run(publish=[PUBLIC]))["msg"]
        assert (await run(publish=[PUBLIC | {"host_ip": "0.0.0.0"}]))["changed"]
        home.backend.settle()
        assert list_served(modules) == {"81/tcp": "0.0.0.0/0"}

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    ("publish", "error"),
    [
        ([PRIVATE | {"host_ip": "localhost"}], "publish[0].host_ip"),
        ([PRIVATE | {"host_ip": ""}], "publish[0].host_ip"),
        ([PUBLIC, PUBLIC | {"host_ip": "::1"}], "each have a host_ip"),
    ],
)
def test_refused_address_leaves_the_service_in_place(tmp_path, capsys, publish, error):
    async def scenario(home):
        store = home.backend.store
        run = functools.partial(Modules(home, capsys).run, "swarm_service", image="a", **COMMON)
        await run()
        assert error in (await run(publish=publish, mode="global", recreate=True))["msg"]
        assert len(store.services) == 1

    play(tmp_path, scenario)


def test_stack_gives_each_port_its_address(tmp_path, capsys):
    async def scenario(home):
        modules, file = Modules(home, capsys), tmp_path / "compose.yaml"
        file.write_text(build_file(MIXED))
        for changed in (True, False):
            result = await modules.run(
                "swarm_stack", name="x", compose=[str(file)], detach=True, resolve_image="never"
            )
            assert result.get("changed") == changed, result
            home.backend.settle()
            assert list_served(modules) == SERVED

    play(tmp_path, scenario)
