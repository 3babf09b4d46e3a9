"""A host is lost while another has a copy that may be newer than the backup. Each printed command is run."""

import re

import pytest

from swarm_agent.cli.volumes import backups as volume_backups
from tests.ansible.test_stack_backup_commands import swarmctl  # noqa: F401
from tests.ansible.test_volume_operations import swarm  # noqa: F401
from tests.lib.sim_host import ApiError
from tests.sim.data.backups.test_sim_stack_backups import FILES, Site, service

# ruff: noqa: F811

slow = pytest.mark.slow
CACHE, OTHER = "shop_cache", "shop_other"
SERVICES = {"web": service("files:/u", "cache:/c"), "db": service("other:/o")}
TIME = r"\d{4}-\S+Z"
COPY_RESTORE = r"volume restore \S+ --copy"


class Story:
    """All volumes have backups. Those of web have then moved from w1 to w2, which also runs db."""

    def __init__(self, swarm, swarmctl, site):
        self.swarm, self.swarmctl, self.site, self.cluster = swarm, swarmctl, site, swarm.cluster
        self.run = swarm.sim.run

    async def start(self, backup):
        site, more = self.site, {"volumes": {"files": {}, "cache": {}, "other": {}}}
        await site.start(3)
        await self.cluster.set_node("w3", Availability="pause")
        for paused, active, names in (("w2", "w1", ["web"]), ("w1", "w2", SERVICES)):
            await self.cluster.set_node(paused, Availability="pause")
            await self.cluster.set_node(active, Availability="active")
            await site.deploy({name: SERVICES[name] for name in names}, backup, more=more)
        for name in (FILES, CACHE, OTHER):
            await site.run("backup", name)
        for name in ("w1", "w3"):
            await self.cluster.set_node(name, Availability="active")
        for name in (FILES, CACHE):
            site.storages["w1"].read(name).append("after the backup")
            site.storages["w2"].errors["backup", name] = "connection refused"
        await site.run("move", Node="w2")

    def rejoin(self, *, removes=True):
        former = self.cluster["w1"].node_id
        self.run(self.cluster.leave("w1"))
        self.swarm.sleep(20)
        if removes:
            self.run(self.cluster.api("DELETE", f"/nodes/{former}"))
        self.run(self.cluster.join(self.cluster["w1"], "Worker"))
        self.swarm.sleep(5)

    def lose_owner(self):
        self.run(self.cluster["w2"].power_cut())
        self.run(self.site.until("the loss", lambda: self.site.record(OTHER).lost_at))
        self.swarm.sleep(2)

    def list_findings(self, code):
        found = self.run(self.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
        return [one for one in found if one["Code"] == code]

    def read_advice(self, name):
        texts = (one["What"] for one in self.list_findings("VOLUME_UNAVAILABLE"))
        return next(text for text in texts if text.startswith(f'volume "{name}"'))

    def follow(self, text, start=""):
        """Run the first command in the text that begins with ``start``, and return the code and output."""
        command, *words, last = re.search(rf"swarmctl ({start}[\w .-]*?)(?:[,;()\n]|\. | \(|$)", text)[
            1
        ].split()
        return self.swarmctl(*words, command=command, name=last)

    def has_later_writes(self, name):
        """Return whether the running task has what was written after the backup."""
        host = self.run(self.site.wait_for_writers(1, name))
        return "after the backup" in self.site.storages[host].read(name)


@pytest.fixture
def begin(swarm, swarmctl, tmp_path):
    async def start(backup):
        story = Story(swarm, swarmctl, Site(swarm.cluster, tmp_path))
        await story.start(backup)
        return story

    return lambda backup="offsite": swarm.sim.run(start(backup))


@slow
@pytest.mark.parametrize("former_node", ["stays", "removed", "listed"])
def test_every_message_names_the_copy_first_and_its_command_works(begin, swarmctl, former_node):
    story = begin()
    if former_node != "stays":
        story.rejoin(removes=former_node == "removed")
    story.lose_owner()
    code, refusal = swarmctl("restore", "--lost", "--force")
    assert code == 2
    texts = [story.read_advice(CACHE), refusal]
    texts += [r.text for task in story.cluster.tasks("shop_web") for r in task.reasons if r.code == "volume"]
    for words in ({}, {"command": "volume", "name": CACHE}):
        code, output = swarmctl("restore", "--force", "--dry-run", **words)
        assert code == 0
        texts.append(output[output.index("warning: shop_cache: the restore takes the backup") :])
    assert len(texts) == 5
    for text in texts:
        assert re.search(rf"the copy on w1 may be newer than the last backup, of {TIME}", text)
        assert re.search(rf"(set aside|last moved) at {TIME}", text)
        assert re.match(COPY_RESTORE, text.partition("swarmctl ")[2])

    assert story.follow(story.read_advice(OTHER))[0] == 0
    assert story.follow(refusal)[0] == 0
    assert story.has_later_writes(FILES)
    assert story.has_later_writes(CACHE)
    assert not story.list_findings("VOLUME_UNAVAILABLE")


@slow
def test_refusal_leads_to_the_other_volumes_and_to_the_backup(begin, swarmctl):
    story = begin()
    story.rejoin()
    story.lose_owner()
    refusal = swarmctl("restore", "--lost", "--force")[1]
    assert story.follow(refusal, "stack restore")[0] == 0
    assert [name for name in (CACHE, FILES, OTHER) if not story.site.record(name).lost_at] == [OTHER]
    for name in (CACHE, FILES):
        assert story.follow(refusal, f"volume restore {name} --force")[0] == 0
    assert not story.has_later_writes(FILES)
    storage = story.site.storages["w1"]
    assert sum("after the backup" in storage.read(name) for name in storage.host.engine.volumes) == 2


@slow
def test_volume_without_a_copy_follows_the_one_that_has_it(begin):
    story = begin(
        {"target": "offsite", "volumes": {name: {"consistency": "stop"} for name in ("files", "cache")}}
    )
    story.rejoin()
    story.site.delete_volume("w1", CACHE)
    story.lose_owner()
    for expected in (f"restore {FILES} --copy", f"restore {CACHE} --force --alone"):
        advice = story.read_advice(CACHE)
        assert expected in advice
        assert story.follow(advice)[0] == 0
    assert (story.has_later_writes(FILES), story.has_later_writes(CACHE)) == (True, False)


@slow
def test_copy_joins_a_healthy_volume_on_another_node_and_leaves_its_data(begin, swarmctl):
    story = begin()
    story.rejoin()
    story.lose_owner()
    assert swarmctl("restore", "--force", "--node", "w3", command="volume", name=CACHE)[0] == 0
    advice = story.read_advice(FILES)
    assert story.follow(advice, COPY_RESTORE)[0] == 0
    assert story.follow(advice, "volume move")[0] == 0
    assert (story.has_later_writes(FILES), story.has_later_writes(CACHE)) == (True, False)


@slow
@pytest.mark.parametrize("has_rejoined", [True, False])
def test_copy_from_before_the_backup_does_not_prevent_the_advice_for_a_lost_node(begin, has_rejoined):
    story = begin()
    if has_rejoined:
        story.rejoin()
    story.site.storages["w2"].errors.clear()
    for name in (FILES, CACHE):
        story.run(story.site.run("backup", name))
    story.lose_owner()
    assert re.search(rf"stack restore shop --lost --force .*{COPY_RESTORE}", story.read_advice(FILES))
    node = f"/nodes/{story.site.record().owner}"
    with pytest.raises(ApiError) as refusal:
        story.run(story.cluster.api("DELETE", node))
    code, output = story.follow(str(refusal.value).replace("STACK", "shop"), "stack restore")
    assert (code, output.endswith("then pass --force\n")) == (
        2,
        True,
    )
    (down,) = story.list_findings("NODE_DOWN")
    assert down["Do"].endswith("swarmctl help NODE_DOWN")
    assert story.follow(story.read_advice(FILES), "stack restore")[0] == 0
    assert story.has_later_writes(FILES)
    assert not story.run(story.cluster.api("GET", f"/swarm-agent{node}/data"))["Held"]
    story.run(story.cluster.api("DELETE", node))


@pytest.fixture
def reading(swarm, swarmctl, tmp_path):
    """db reads a volume of web, and their host is lost. Two other hosts could each take one volume."""

    async def start():
        story = Story(swarm, swarmctl, Site(swarm.cluster, tmp_path))
        await story.site.start(3)
        for name in ("w1", "w3"):
            await story.cluster.set_node(name, Availability="pause")
        services = {"web": service("files:/u"), "db": service("other:/o", "files:/u:ro")}
        await story.site.deploy(services, more={"volumes": {"files": {}, "other": {}}})
        for name in (FILES, OTHER):
            await story.site.run("backup", name)
        for name in ("w1", "w3"):
            await story.cluster.set_node(name, Availability="active")
        return story

    story = swarm.sim.run(start())
    story.lose_owner()
    return story


@slow
@pytest.mark.parametrize("first", [None, OTHER], ids=["stack", "reader-first"])
def test_restore_keeps_a_volume_with_those_that_its_tasks_read(reading, swarmctl, first):
    if first:
        assert swarmctl("restore", "--force", command="volume", name=first)[0] == 0
    assert swarmctl("restore", "--lost", "--force")[0] == 0
    assert reading.site.record(FILES).owner == reading.site.record(OTHER).owner
    reading.run(reading.cluster.until_running("shop_db", 1))


@slow
@pytest.mark.parametrize(("host", "name"), [("w1", OTHER), ("w3", FILES)])
def test_volumes_on_two_nodes_get_the_move_that_is_not_refused(reading, swarmctl, host, name):
    for volume, node in ((FILES, "w1"), (OTHER, "w3")):
        assert swarmctl("restore", "--force", "--node", node, command="volume", name=volume)[0] == 0
    reading.site.storages[host].write(name, ["earlier"])
    reading.swarm.sleep(25)
    (text,) = {
        r.text for task in reading.cluster.tasks("shop_db") for r in task.reasons if r.code == "volume"
    }
    assert reading.follow(text)[0] == 0
    reading.run(reading.cluster.until_running("shop_db", 1))


def test_module_refuses_an_unrecorded_copy_and_warns_of_a_kept_one(begin, swarm):
    story = begin()
    story.lose_owner()
    result = swarm.run("swarm_volume_restore", name=FILES, force=True, check=True)
    assert "the copy on w1 may be newer" in result["warnings"][0]
    story.rejoin()
    message = swarm.run("swarm_volume_restore", name=FILES, force=True)["msg"]
    assert message.endswith(f"set force: true, name: {FILES} and replace: true")
    result = swarm.run("swarm_volume_restore", name=FILES, force=True, replace=True, check=True)
    assert (result["volumes"], len(result["warnings"])) == ([FILES], 1)
    assert story.follow(message)[0] == 0
    assert story.has_later_writes(FILES)


@slow
def test_backup_names_its_volumes_only_on_a_terminal(begin, swarmctl, monkeypatch):
    begin().site.storages["w2"].errors.clear()
    assert len(re.findall(r"^stored as \w+ \(.*\)$", swarmctl("backup")[1], re.MULTILINE)) == 3
    monkeypatch.setattr(volume_backups, "is_terminal", lambda: True)
    assert re.findall(r"(\S+): stored as", swarmctl("backup")[1]) == [CACHE, FILES, OTHER]
