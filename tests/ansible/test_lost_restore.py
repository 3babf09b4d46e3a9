"""After the loss of one host, every advised restore keeps the data of the healthy hosts."""

import asyncio
import re
from datetime import datetime
from types import SimpleNamespace

import msgspec
import pytest

from swarm_agent.cli.volumes import replacement
from swarm_agent.core.objects.findings import Finding
from swarm_agent.diagnostics.findings.incidents import list_incidents
from tests.ansible.test_stack_backup_commands import swarmctl  # noqa: F401
from tests.ansible.test_volume_operations import swarm  # noqa: F401
from tests.lib.sim_host import ApiError
from tests.sim.data.backups.test_sim_stack_backups import EXPORTS, FILES, Site, service

# ruff: noqa: F811

CACHE = "shop_cache"
HEALTHY = {"placement": {"constraints": ["node.hostname==m1"]}}
APART = {"db": service("files:/u", **HEALTHY), "redis": service("cache:/c")}
NO_CACHE = {"target": "offsite", "volumes": {"cache": False}}


@pytest.fixture
def deploy(swarm, tmp_path):
    async def start(services, backup):
        site = Site(swarm.cluster, tmp_path)
        await site.start(3)
        await site.deploy(services, backup)
        await site.run("backup", FILES)
        if backup != NO_CACHE:
            await site.run("backup", CACHE)
        return site

    return lambda services=APART, backup="offsite": swarm.sim.run(start(services, backup))


def lose_cache(swarm, site):
    host = site.record(CACHE).hostname
    swarm.sim.run(swarm.cluster[host].power_cut())
    swarm.sim.run(site.until("the loss", lambda: site.record(CACHE).lost_at))
    return host


def list_restored(site):
    return [name for name in (CACHE, FILES) if "restore" in site.record(name).results]


def read_advice(swarm):
    findings = swarm.sim.run(swarm.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
    return " ".join(one["What"] for one in findings if one["Code"] == "VOLUME_UNAVAILABLE")


def answer(monkeypatch, reply):
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("builtins.input", lambda _question: reply())


@pytest.mark.slow
def test_advice_after_a_loss_restores_only_what_is_lost(swarm, deploy, swarmctl):
    site = deploy({**APART, "web": service(f"{EXPORTS}:/e", **HEALTHY)})
    assert (swarmctl("restore", "--lost")[0], swarmctl.stdout) == (
        0,
        "stack shop: none of its backed-up data is lost\n",
    )
    host = lose_cache(swarm, site)

    code, output = swarmctl("restore", "--all", "--dry-run")
    assert (code, "--partial" in output, "pass --force" in output) == (2, False, False)
    assert f"keep the data of {FILES}, run swarmctl stack restore shop --lost\n" in output
    code, output = swarmctl("restore", "--lost")
    assert (code, list_restored(site)) == (2, [])
    assert output.endswith("host is off, then pass --force\n")
    for option in ("--force", "--partial"):
        code, output = swarmctl("restore", "--all", option, "--partial", "--dry-run")
        assert code == 0
        assert f"warning: {FILES} is healthy on m1" in output

    assert f"{host} is off, and run swarmctl stack restore shop --lost --force" in read_advice(swarm)
    code, output = swarmctl("restore", "--lost", "--force")
    assert (code, list_restored(site), "warning" in output) == (0, [CACHE], False)
    assert f"{CACHE}: the restore replaces the lost data on {host} with backup" in output
    assert swarmctl("restore", "--lost", "--force")[1] == "stack shop: none of its backed-up data is lost\n"


@pytest.mark.parametrize(("options", "restored"), [((), [CACHE]), (("--all",), [CACHE, FILES])])
def test_restore_keeps_healthy_data_while_a_node_is_lost(swarm, deploy, swarmctl, options, restored):
    site = deploy()
    lose_cache(swarm, site)
    assert (swarmctl("restore", "--partial")[0], list_restored(site)) == (2, [])
    code, output = swarmctl("restore", "--force", *options)
    assert (code, list_restored(site)) == (0, restored)
    assert (f"the healthy data of {FILES} is not replaced" in output) == (not options)


@pytest.mark.slow
def test_module_restores_only_what_is_lost_and_warns_if_it_replaces_more(swarm, deploy):
    site = deploy()
    lose_cache(swarm, site)
    assert swarm.run("swarm_volume_restore", stack="shop")["msg"].endswith("then set force: true")
    result = swarm.run("swarm_volume_restore", stack="shop", replace=True, check=True)
    assert "remove replace: true" in result["msg"]
    result = swarm.run("swarm_volume_restore", stack="shop", replace=True, force=True, check=True)
    assert [warning.partition(",")[0] for warning in result["warnings"]] == [f"{FILES} is healthy on m1"]
    assert swarm.run("swarm_volume_restore", stack="shop", force=True)["volumes"] == [CACHE]


def test_lost_volume_does_not_take_a_healthy_one_of_its_group_along(swarm, deploy, swarmctl):
    stopped = {"consistency": "stop"}
    backup = {"target": "offsite", "volumes": {"files": stopped, "cache": stopped}}
    site = deploy({"db": service("files:/u", "cache:/c")}, backup)
    assert swarmctl("restore", "--dry-run")[1].count("the restore replaces the present data") == 2
    swarm.sim.run(site.deploy({"db": service("files:/u", "cache:/c", replicas=0)}, backup))
    swarm.sleep(15)
    site.delete_volume(site.record(CACHE).hostname, CACHE)
    swarm.sim.run(site.until("the loss", lambda: site.record(CACHE).lost_at))
    code, output = swarmctl("restore", "--lost", "--force", "--partial")
    assert (code, list_restored(site)) == (2, [])
    for text in (output, read_advice(swarm)):
        assert f"swarmctl volume restore {CACHE} --alone" in text


@pytest.mark.slow
def test_giving_up_a_lost_cache_does_not_empty_the_restored_volume(swarm, deploy, swarmctl):
    site = deploy({"db": service("files:/u", "cache:/c")}, NO_CACHE)
    swarm.sleep(10)
    lost = lose_cache(swarm, site)
    code, output = swarmctl("restore", "--lost", "--force")
    assert (code, f"{CACHE} was on {lost} and is declared to need no backup" in output) == (0, True)
    swarm.sleep(5)
    owner = site.record().hostname
    (blank,) = {"w1", "w2", "w3"} - {lost, owner}

    def use(node):
        body = {"Node": node, "AllowEmpty": True}
        swarm.sim.run(swarm.cluster.api("POST", f"/swarm-agent/volumes/{CACHE}/use", body))

    with pytest.raises(ApiError, match=f"{FILES}, which would start empty on {blank}: choose {owner}"):
        use(blank)
    use(owner)
    assert swarm.sim.run(site.wait_for_writers(1)) == owner


def test_host_that_returns_during_the_question_keeps_its_data(swarm, deploy, swarmctl, monkeypatch):
    site = deploy()
    host = lose_cache(swarm, site)

    async def boot():
        swarm.cluster[host].start()
        await site.until("the return", lambda: not site.record(CACHE).lost_at)

    def boot_and_agree():
        swarm.sim.run(boot())
        return "y"

    answer(monkeypatch, boot_and_agree)
    code, output = swarmctl("restore", "--lost", "--force")
    assert (code, list_restored(site)) == (2, [])
    assert f"{CACHE} is available again" in output


@pytest.mark.slow
@pytest.mark.parametrize("target", [{}, {"command": "volume", "name": FILES}], ids=["stack", "volume"])
def test_restore_shows_the_age_and_asks_on_a_terminal(swarm, deploy, swarmctl, monkeypatch, target):
    site = deploy()
    backup = swarm.sim.run(swarm.cluster.api("GET", f"/swarm-agent/volumes/{FILES}"))["LastBackup"]
    later = datetime.fromisoformat(f"{backup['At'][:19]}Z").timestamp() + 7 * 3600 + 750
    monkeypatch.setattr(replacement, "time", SimpleNamespace(time=lambda: later))
    answer(monkeypatch, lambda: "")
    code, output = swarmctl("restore", **target)
    assert (code, list_restored(site), swarmctl.stdout) == (2, [], "")
    assert (
        f"the present data on m1 with backup {backup['ID']} of {backup['At'][:19]}Z, which is 7h12m old"
        in output
    )
    assert swarmctl("restore", "--dry-run", **target)[0] == 0

    def back_up_and_agree():
        swarm.sim.run(site.run("backup"))
        return "y"

    answer(monkeypatch, back_up_and_agree)
    assert f"{FILES}: restored backup {backup['ID']}" in swarmctl("restore", **target)[1]
    answer(monkeypatch, pytest.fail)
    assert swarmctl("restore", "--yes", **target)[0] == 0


def test_restore_of_a_kept_copy_asks_and_a_new_volume_does_not(swarm, deploy, swarmctl, monkeypatch):
    site = deploy()
    swarm.sim.run(site.run("restore"))
    answer(monkeypatch, lambda: "n")
    code, output = swarmctl("restore", "--copy", site.record().copies[0].id, command="volume", name=FILES)
    assert code == 2
    assert re.search(r"set aside at \S+Z, whose data may be older\nreplace the data of shop_files\?", output)
    code, output = swarmctl("restore", "--backup-of", FILES, command="volume", name="trial")
    assert code == 0
    assert "trial: the restore fills a new volume with backup" in output


def test_restore_names_an_unmounted_backup_directory(swarm, swarmctl, tmp_path):
    async def start():
        site = Site(swarm.cluster, tmp_path)
        site.is_unmounted = True
        await site.start(1)
        await site.deploy({"db": service("files:/u", replicas=0)})
        return site

    site = swarm.sim.run(start())
    swarm.sleep(10)
    code, output = swarmctl("restore", "--lost")
    assert code == 2
    assert f"the backup directory is not mounted on {site.record().hostname}" in output


@pytest.mark.slow
def test_doctor_gives_each_restore_once_on_a_terminal(swarm, deploy):
    together = {"placement": {"constraints": ["node.hostname==w1"]}}
    site = deploy({"db": service("files:/u", **together), "redis": service("cache:/c", **together)})
    lose_cache(swarm, site)
    swarm.sim.run(asyncio.sleep(60))
    store, now = swarm.cluster.store, swarm.cluster.store.now
    findings = swarm.sim.run(swarm.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
    # An identity with named stacks gets no finding about the host.
    own = [msgspec.convert(one | {"CausedBy": ""}, Finding) for one in findings if one["Service"]]
    incidents = list(list_incidents(store, own, now))
    assert sorted(key for one in incidents for key in one.findings) == sorted(one.key for one in own)
    text = " ".join(row for one in incidents for row in one.lines["To do"])
    assert [text.count(f"volume restore {name}") for name in (CACHE, FILES)] == [1, 1]


def test_advice_for_a_shared_volume_names_no_stack(swarm, deploy):
    """The viewers of either stack read it."""
    site = deploy()
    mount = {"Type": "volume", "Source": CACHE, "Target": "/c", "ReadOnly": True}
    template = {"ContainerSpec": {"Image": "web:1", "Mounts": [mount]}}
    spec = {"Name": "blog_web", "Labels": {"com.docker.stack.namespace": "blog"}, "TaskTemplate": template}
    swarm.sim.run(swarm.cluster.api("POST", "/services/create", spec))
    lose_cache(swarm, site)
    advice = read_advice(swarm)
    assert (f"volume restore {CACHE}" in advice, "stack restore" in advice) == (True, False)
