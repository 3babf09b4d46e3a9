"""The playbooks need an answer before a cloud's services lose the metadata service, and store it in time."""

import json

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _metadata

from swarm_agent.core.objects.labels import metadata_services
from tests.ansible.fake_hosts import run_playbook
from tests.ansible.test_objects import Modules, play
from tests.ansible.test_site_summary import build_node
from tests.unit.core.api.test_swarmctl_calls import create

INVENTORY = "[managers]\nm1\n[workers]\nworker-1\n"
OPEN = {"cloud": "Amazon EC2", "is_open": True}
STOP = "is a cloud's host (Amazon EC2)"
READS = ("swarm_host_plan", "probe", "swarm_migration", "stat")


@pytest.mark.parametrize(
    ("files", "cloud"),
    [
        ({"sys_vendor": "Amazon EC2"}, "Amazon EC2"),
        ({"sys_vendor": "Xen", "bios_version": "4.11.amazon"}, "4.11.amazon"),
        ({"sys_vendor": "QEMU", "chassis_asset_tag": "OracleCloud.com"}, "OracleCloud.com"),
        ({"chassis_asset_tag": "7783-7084-3265-9085-8269-3286-77"}, "Microsoft Azure"),
        ({"sys_vendor": "Microsoft Corporation", "product_name": "Virtual Machine"}, ""),
        ({"sys_vendor": "Dell Inc."}, ""),
        ({}, ""),
    ],
)
def test_cloud_is_read_from_the_firmware(tmp_path, files, cloud):
    for name, text in files.items():
        (tmp_path / name).write_text(text + "\n")
    assert _metadata.find_cloud(tmp_path) == cloud


@pytest.mark.parametrize(
    ("versions", "level", "is_open"),
    [
        (("0.13.0+abc", "0.14.0+abc"), 16, True),
        (("", "0.9.0"), None, True),
        (("0.14.0", "0.14.0"), 15, True),
        (("0.14.0", "0.14.0"), 16, False),
        ((), None, False),
    ],
)
def test_service_is_open_until_the_agent_and_the_level_are_upgraded(versions, level, is_open):
    assert _metadata.is_open(versions, level) == is_open


def test_module_replaces_the_list(tmp_path, capsys):
    async def story(home):
        modules = Modules(home, capsys)
        for names, more in ((["b", "a"], {}), (["a"], {"labels": {"team": "x"}}), ([], {})):
            results = [await modules.run("swarm_settings", metadata_services=names, **more) for _ in range(2)]
            assert [result["changed"] for result in results] == [True, False]
            assert metadata_services.get_listed(home.backend.store.cluster) == set(names)

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("label", "stored", "version", "warnings"),
    [
        ("shop_wbe", "", "0.13.0", None),
        ("shop_wbe", "shop_web", "0.14.0", None),
        ("shop_web", "", "0.13.0", 0),
        ("next,shop_web", "shop_web", "0.14.0", 1),
        ("next", "", "0.14.0", 1),
        ("next", "next,shop_web", "0.14.0", 1),
    ],
)
def test_unknown_name_is_refused_if_a_service_loses_its_access(label, stored, version, warnings):
    arguments = label, stored, {"shop_web", "shop_db"}, version
    if warnings is None:
        with pytest.raises(_metadata.Invalid, match="did you mean shop_web"):
            _metadata.check_names(*arguments)
    else:
        assert len(_metadata.check_names(*arguments)) == warnings


def test_module_keeps_the_list_after_a_typo(tmp_path, capsys):
    async def story(home):
        modules = Modules(home, capsys)
        await create(home)
        await modules.run("swarm_settings", metadata_services=["web"])
        assert (await modules.run("swarm_settings", metadata_services=["wbe"]))["failed"]
        assert metadata_services.get_listed(home.backend.store.cluster) == {"web"}

    play(tmp_path, story)


def test_text_that_is_no_list_of_names_is_refused():
    with pytest.raises(_metadata.Invalid):
        _metadata.build_label(["[]"])


def run(tmp_path, playbook, *words, metadata=OPEN, manager="m1", has_leader=True):
    """Only the worker is a cloud's host. The run ends when it stores the list."""
    swarm = {"manager": True, "state": "active", "reason": "", "node_id": "m1"}
    swarm |= {"encryption": {"state": "on", "level": 15, "reason": ""}} if has_leader else {}
    results = {
        "m1 swarm_host_info": {"swarm": swarm},
        "worker-1 swarm_host_info": {"metadata": metadata},
        "swarm_info": {
            "nodes": [],
            "service_count": 1,
            "state": "inactive",
            "member": False,
            "manager": False,
        },
        "swarm_host_plan": {"changed": True},
        "swarm_migration": {"nodes": [], "leased": []},
        "swarm_settings": {"failed": True, "msg": "the end of this test"},
    }
    if has_leader:
        results["swarm_info"] = {"nodes": [build_node("m1", "manager"), build_node("worker-1")], **swarm}
        results["worker-1 swarm_host_info"]["swarm"] = swarm | {"manager": False, "node_id": "worker-1"}
    (tmp_path / "results.json").write_text(json.dumps(results))
    return run_playbook(tmp_path, INVENTORY.replace("m1", manager), f"swarm.cluster.{playbook}", *words)


def list_changes(done):
    return [call for call in done.calls if not call[1].endswith("_info") and call[1] not in READS]


@pytest.mark.slow
@pytest.mark.parametrize("playbook", ["site", "upgrade"])
@pytest.mark.parametrize(
    "words", [[], ["--check", '-e={"swarm_metadata_services": null}']], ids=["real", "check"]
)
def test_playbook_stops_without_an_answer(tmp_path, playbook, words):
    done = run(tmp_path, playbook, *words)
    assert (done.code, STOP in done.output, list_changes(done)) == (2, True, [])


@pytest.mark.slow
@pytest.mark.parametrize(("playbook", "names"), [("site", []), ("upgrade", ["shop_web"])])
def test_answer_of_the_managers_is_stored_before_any_other_change(tmp_path, playbook, names):
    done = run(tmp_path, playbook, manager=f"m1 swarm_metadata_services='{json.dumps(names)}'")
    assert list_changes(done) == [["m1", "swarm_settings", {"metadata_services": names}]]


@pytest.mark.slow
@pytest.mark.parametrize("pin", [0, 15])
def test_without_a_leader_the_list_needs_a_pin(tmp_path, pin):
    variables = {"swarm_metadata_services": ["shop_web"], "swarm_agent_feature_level": pin}
    done = run(tmp_path, "site", "-e", json.dumps(variables), has_leader=False)
    is_stopped = "cannot be stored" in done.output
    assert (is_stopped, bool(list_changes(done))) == (not pin, bool(pin))


@pytest.mark.slow
def test_restore_needs_an_answer_because_the_backup_may_be_older(tmp_path):
    for name in ("backup", "key"):
        (tmp_path / name).write_text("x")
    facts = {"metadata": OPEN | {"is_open": False}}
    blank = {"state": "inactive", "member": False, "manager": False}
    (tmp_path / "results.json").write_text(json.dumps({"swarm_host_info": facts, "swarm_info": blank}))
    files = ("-e", f"cluster_backup={tmp_path}/backup cluster_backup_key={tmp_path}/key")
    done = run_playbook(tmp_path, "[managers]\nblank-1\n", "swarm.cluster.restore", *files)
    assert (done.code, STOP in done.output, list_changes(done)) == (2, True, [])


@pytest.mark.slow
def test_migration_needs_an_answer_for_the_services_of_docker_swarm(tmp_path):
    blank = {"manager": False, "state": "absent", "reason": "", "node_id": ""}
    facts = {"metadata": OPEN | {"is_open": False}, "swarm": blank}
    (tmp_path / "results.json").write_text(json.dumps({"swarm_host_info": facts}))
    ports = "swarm_agent_join_port=2387 swarm_agent_raft_port=7956 swarm_data_path_port=4790"
    words = ("swarm.cluster.migrate", "-e", f"cluster_step=install {ports}")
    done = run_playbook(tmp_path, "[managers]\nguest-1\n", *words)
    assert (done.code, STOP in done.output, list_changes(done)) == (2, True, [])
