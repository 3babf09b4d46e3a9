"""Modules for objects of the swarm: created, changed and removed, each step first in check mode, and each step twice."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.core.objects.stored.records import NodeDescription
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import NODE_ID, a_node, play
from tests.unit.core.api.test_dry_run import rows
from tests.unit.core.api.test_fuzz import answering
from tests.unit.core.api.test_swarmctl_calls import with_nodes

# For each module: options that create the object, and others that change it.
STEPS: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "swarm_secret": ({"data": "one"}, {"data": "two", "labels": {"a": "1"}}),
    "swarm_config": (
        {"data": base64.b64encode(b"\xff").decode(), "data_is_b64": True, "labels": {"a": "1"}},
        {"data": "two", "labels": {}},
    ),
    "swarm_network": (
        {"attachable": True, "labels": {"a": "1"}, "driver_options": {"com.docker.network.driver.mtu": "1400"}},
        {
            "force": True,
            "internal": True,
            "ipam_config": [{"subnet": "10.20.0.0/24", "gateway": "10.20.0.9", "aux_addresses": {"me": "10.20.0.7"}}],
        },
    ),
    "swarm_stack": (
        {"detach": True, "resolve_image": "never", "compose": [{"services": {"web": {"image": "web:1"}}}]},
        {"detach": True, "resolve_image": "never", "compose": [{"services": {"web": {"image": "web:2"}}}]},
    ),
    "swarm_service": (
        {"wait": False, "resolve_image": "never", "image": "web:1", "replicas": 2},
        {"wait": False, "resolve_image": "never", "replicas": 3, "env": {"A": "1"}},
    ),
}  # fmt: skip


@pytest.mark.parametrize("module", STEPS)
def test_the_life_of_one(module: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: Any) -> None:
        with_nodes(home, "host2")
        modules = Modules(home, capsys)
        created, changed = STEPS[module]
        gone = {"state": "absent"} if module != "swarm_service" else {"state": "absent", "wait": False}
        for options in (created, changed, gone):
            for is_first in (True, False):
                before = rows(home.backend.store)
                told = await modules.run(module, check=True, name="x", **options)
                assert rows(home.backend.store) == before
                done = await modules.run(module, name="x", **options)
                assert "failed" not in done, done
                assert told["changed"] is done["changed"] is is_first, (options, told, done)
                assert told["changes"] == done["changes"]
                if module != "swarm_stack":  # which also shows where tasks would run
                    assert told.get("diff") == done.get("diff")
                home.backend.settle()

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("module", "options", "said"),
    [
        ("swarm_secret", {"name": "x"}, "data: secret x does not exist yet"),
        ("swarm_secret", {"name": "x", "data_src": "/"}, "data_src: cannot read / on this host"),
        ("swarm_secret", {"name": "x", "data": "!", "data_is_b64": True}, "data: is not valid base64"),
        ("swarm_secret", {"name": "a b", "data": "1"}, "swarm_secret a b: invalid"),
        ("swarm_secret", {"name": "used", "state": "absent"}, "in use by the following service: web"),
        ("swarm_secret", {"name": "used", "template_driver": "golang"}, "template_driver: cannot be changed"),
        ("swarm_network", {"name": "net", "internal": True}, "Internal is not set"),
        ("swarm_network", {"name": "net", "internal": True, "force": True}, "in use by service"),
        ("swarm_network", {"name": "x", "ipam_config": [{"subnet": "10.240.0.0/24"}]}, "which is the swarm's node network"),
        ("swarm_network", {"name": "x", "ipam_config": [{"subnet": "10.9.0.0/30"}]}, "swarm_network x: ipam_config[0]: "),
        ("swarm_settings", {"signing_ca_cert": "x"}, "swarm_settings: signing_ca_key: "),
        ("swarm_settings", {"signing_ca_cert": "x", "signing_ca_key": "a key"}, "swarm_settings: invalid CA certificate"),
        ("swarm_settings", {"rotate_ca": True, "signing_ca_cert": "x"}, "swarm_settings: rotate_ca: "),
        ("swarm_settings", {"external_cas": ["https://ca"]}, "swarm_settings: external_cas: needs signing_ca_cert"),
        ("swarm_settings", {"external_cas": ["https://ca"], "signing_ca_cert": "x", "signing_ca_key": "a key"}, "external_cas: cannot be combined"),
        ("swarm_settings", {"labels": {"swarm-agent.nonsense": "1"}}, "swarm_settings: labels: "),
        ("swarm_stack", {"name": "x", "compose": ["/"]}, "compose: cannot read /"),
        ("swarm_stack", {"name": "x", "compose": [{"services": {"a": {"imag": "b"}}}]}, "imag"),
        ("swarm_service", {"name": "web", "resume": {"x": 1}}, "swarm_service web: resume: must be a value"),
        ("swarm_stack", {"name": "x", "compose": [], "resume": {"x": 1}}, "swarm_stack x: resume: must be a value"),
        ("swarm_stack", {"name": "x", "compose": [3]}, "compose[0]: must be the path of a file, its text or a mapping"),
        ("swarm_service", {"wait": False, "name": "web", "labels": {"swarm-agent.nonsense": "1"}}, "swarm_service web: labels: "),
        ("swarm_service", {"wait": False, "name": "new", "image": "B@D"}, "swarm_service new: image: "),
        ("swarm_service", {"wait": False, "name": "new", "image": "a", "cap_add": ["NET_ADMIN", "NOPE"]}, "swarm_service new: cap_add[1]: "),
        ("swarm_service", {"wait": False, "name": "new", "image": "a", "stop_signal": "SIGNOPE"}, "swarm_service new: stop_signal: "),
        ("swarm_service", {"wait": False, "name": "new", "image": "a", "dns": ["nope"]}, "dns[0]: nope is not an IP address"),
        ("swarm_node", {"node": "host1", "state": "absent"}, "must be demoted to worker before removal"),
        ("swarm_node", {"node": "host1", "role": "worker"}, "last manager"),
    ],
)  # fmt: skip
def test_check_mode_refuses_what_a_run_refuses(
    module: str, options: dict[str, Any], said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        await modules.run("swarm_network", name="net")
        secret = await modules.run("swarm_secret", name="used", data="1")
        reference = {"SecretID": secret["secret_id"], "SecretName": "used", "File": {"Name": "used"}}
        spec = {
            "Name": "web",
            "TaskTemplate": {
                "ContainerSpec": {"Image": "web:1", "Secrets": [reference]},
                "Networks": [{"Target": "net"}],
            },
        }
        assert (await home.ask("POST", "/services/create", spec))[0] == 201
        told = await modules.run(module, check=True, **options)
        done = await modules.run(module, **options)
        assert said in done["msg"]
        assert told == done

    play(tmp_path, story)


def test_failed_replacement_of_a_network_reports_its_removal(tmp_path, capsys):
    async def story(home):
        modules = Modules(home, capsys)
        await modules.run("swarm_network", name="back")
        result = await modules.run(
            "swarm_network", name="back", ipam_config=[{"subnet": "10.9.0.0/30"}], force=True
        )
        assert (result["failed"], result["changed"]) == (True, True)
        assert "was removed, but could not be created again" in result["msg"]

    play(tmp_path, story)


def test_a_service_is_replaced_only_by_one_that_the_swarm_accepts(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        web: dict[str, Any] = {"name": "web", "wait": False, "resolve_image": "never"}
        port = [{"published_port": 80, "target_port": 80}]
        await modules.run("swarm_service", image="web:1", publish=port, **web)
        again = {**web, "mode": "global", "recreate": True}
        assert "Set recreate" in (await modules.run("swarm_service", **{**again, "recreate": False}))["msg"]
        for wrong in ({}, {"image": "B@D"}, {"image": "web:1", "networks": ["none-such"]}):
            assert (await modules.run("swarm_service", **again, **wrong))["failed"]
            assert "Replicated" in (await home.get("/services/web"))["Spec"]["Mode"], wrong
        for check in (True, False):
            done = await modules.run("swarm_service", check=check, image="web:1", publish=port, **again)
            assert done["changed"], done
        assert "Global" in (await home.get("/services/web"))["Spec"]["Mode"]

    play(tmp_path, story)


def test_only_volumes_without_a_name_are_pruned(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        volumes = [{"Name": "data"}, {"Name": "ab" * 32}, {"Name": "cd" * 32}]
        home.engine.answers["/volumes"] = answering(json.dumps({"Volumes": volumes}).encode())
        home.engine.answers[f"/volumes/{'ab' * 32}"] = answering(b"")
        assert (await modules.run("swarm_prune", volumes=True))["removed"] == ["ab" * 32]
        deleted = {
            call.target.removeprefix("/v1.41") for call in home.engine.calls if call.method == "DELETE"
        }
        assert deleted == {f"/volumes/{'ab' * 32}", f"/volumes/{'cd' * 32}"}

    play(tmp_path, story)


def test_unstated_options_are_left_alone(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        await modules.run("swarm_config", name="x", data="one", labels={"a": "1"})
        assert not (await modules.run("swarm_config", name="x"))["changed"]
        assert (await modules.run("swarm_config", name="x", labels={}))["changes"] == ["Labels"]
        found = (await modules.run("swarm_config_info", name="x"))["configs"][0]
        assert base64.b64decode(found["Spec"]["Data"]) == b"one"
        assert [version["Number"] for version in found["Versions"]] == [1]

    play(tmp_path, story)


def test_settings_of_the_swarm(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        wanted: dict[str, Any] = {
            "task_history_retention_limit": 0,
            "node_cert_expiry": "48h",
            "autolock_managers": True,
        }
        for is_first in (True, False):
            told = await modules.run("swarm_settings", check=True, **wanted)
            done = await modules.run("swarm_settings", **wanted)
            assert told == done
            assert done["changed"] is is_first, done
        before = await modules.run("swarm_info", join_tokens=True)
        assert (await modules.run("swarm_settings", rotate_worker_token=True))["changes"] == [
            "rotate_worker_token"
        ]
        after = await modules.run("swarm_info", join_tokens=True)
        assert before["unlock_key"] == after["unlock_key"] != ""
        assert before["tokens"]["manager"] == after["tokens"]["manager"]
        assert before["tokens"]["worker"] != after["tokens"]["worker"]

    play(tmp_path, story)


def test_labels_of_the_swarm_do_not_take_encryption_away(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        await modules.run("swarm_settings", encrypt_networks=False)
        home.backend.put(
            a_node(NODE_ID, "host1", role="manager", description=NodeDescription(hostname="host1"))
        )
        refused = await modules.run("swarm_settings", encrypt_networks=True)
        assert "host1 would be cut off" in refused["msg"]
        able = NodeDescription(hostname="host1", tunnel_key=b"k" * 32)
        home.backend.put(a_node(NODE_ID, "host1", role="manager", description=able))
        for is_first in (True, False):
            assert (await modules.run("swarm_settings", encrypt_networks=True))["changed"] is is_first
        for is_first in (True, False):
            done = await modules.run("swarm_settings", labels={"team": "a"})
            assert done["changed"] is is_first
            assert done["settings"]["Labels"] == {"team": "a", "swarm-agent.encrypted": "true"}
        done = await modules.run("swarm_settings", encrypt_networks=False)
        assert done["settings"]["Labels"] == {"team": "a", "swarm-agent.encrypted": "false"}
        assert not (await modules.run("swarm_settings", encrypt_networks=False))["changed"]

    play(tmp_path, story)


def test_exec_is_allowed_and_forbidden(tmp_path, capsys):
    async def story(home):
        modules = Modules(home, capsys)
        for is_allowed in (True, False):
            results = [await modules.run("swarm_settings", allow_exec=is_allowed) for _ in range(2)]
            assert [result["changed"] for result in results] == [True, False]
            assert results[1]["settings"]["Labels"].get("swarm-agent.exec") == (
                "true" if is_allowed else None
            )

    play(tmp_path, story)


def test_a_locked_manager_is_unlocked(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        home.backend.state = "locked"
        assert "set unlock_key" in (await modules.run("swarm_member"))["msg"]
        assert (await modules.run("swarm_member", check=True, unlock_key="x"))["action"] == "unlock"
        assert "not an unlock key" in (await modules.run("swarm_member", unlock_key="x"))["msg"]

    play(tmp_path, story)


def test_look_ups(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: Any) -> None:
        modules = Modules(home, capsys)
        (tmp_path / "compose.yaml").write_text("services: {web: {image: 'web:1', env_file: more.env}}")
        (tmp_path / "more.env").write_text("A=1")
        await modules.run("swarm_secret", name="b", data="hush")
        await modules.run("swarm_secret", name="a", data="hush")
        assert [s["Spec"]["Name"] for s in (await modules.run("swarm_secret_info"))["secrets"]] == ["a", "b"]
        assert not (await modules.run("swarm_secret_info", name="c"))["exists"]
        done = await modules.run(
            "swarm_stack",
            name="shop",
            compose=[str(tmp_path / "compose.yaml")],
            detach=True,
            resolve_image="never",
        )
        assert done["changes"] == ["create network shop_default", "create service shop_web"]
        info = await modules.run("swarm_stack_info")
        assert info["results"] == [{"Name": "shop", "Services": "1"}]
        (stack,) = info["stacks"]
        assert (stack["Name"], stack["Drift"]) == ("shop", [])
        names = [n["Name"] for n in (await modules.run("swarm_network_info"))["networks"]]
        assert names == ["ingress", "shop_default"]

    play(tmp_path, story)
