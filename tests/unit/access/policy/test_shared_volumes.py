"""A restricted stack does not reach another stack through a volume that they share."""

import pytest

from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.data.map import managed
from swarm_agent.data.operations import other_stacks
from tests.unit.core.api.backend_double import play, replace

VOLUME = "swarm-agent.volume."
LIVE = {"backup.target": "far"}
STOP = {**LIVE, "backup.consistency": "stop"}
APART = {"Mode": {"Replicated": {"Replicas": 2}}, "Placement": {"MaxReplicas": 1}}


class Stacks:
    """The restricted stack shop may mount the volume media, which the stack blog also uses."""

    def __init__(self, home):
        self.home, self.store = home, home.backend.store

    async def start(self):
        await self.home.ask("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
        prefix, cluster = "swarm-agent.backup-target.far.", self.store.cluster
        labels = {f"{prefix}repository": "/r", f"{prefix}secret": "password"}
        self.home.backend.put(replace(cluster, spec=replace(cluster.spec, labels=labels)))
        assert await self.allow() == ""

    async def post(self, path, body):
        """Return the error, or ""."""
        status, response = await self.home.ask("POST", path, body)
        return "" if status < 300 else response["message"]

    async def allow(self, *permissions):
        policy = {"images": ["web"], "volumes": ["media"], "backup_targets": ["far"], "allow": permissions}
        policy["labels"] = {f"{VOLUME}*": "*"}
        return await self.post("/swarm-agent/policies", {"Policies": {"shop": policy}})

    async def apply(self, stack, labels=(), *, writes=("media",), reads=(), more=(), own=()):
        more, name = dict(more), f"{stack}_web"
        mounts = [
            {"Type": "volume", "Source": source, "Target": f"/{source}", "ReadOnly": source in reads}
            for source in (*writes, *reads)
        ]
        template = {"ContainerSpec": {"Image": "web:1", "Mounts": mounts}, "Networks": [{"Target": "none"}]}
        template["Placement"] = more.pop("Placement", {})
        labels = {STACK_LABEL: stack, **dict(own)} | {
            VOLUME + key: value for key, value in dict(labels).items()
        }
        spec = {"Name": name, "Labels": labels, "TaskTemplate": template, **more}
        if stored := next(self.store.services.by("name", name), None):
            version = (await self.home.get(f"/services/{name}"))["Version"]["Index"]
            return await self.post(f"/services/{stored.id}/update?version={version}", spec)
        return await self.post("/services/create", spec)

    def may_back_up(self, name):
        return other_stacks.may_back_up(self.store, next(self.store.services.by("name", "shop_web")), name)


@pytest.fixture
def run(tmp_path):
    def run_story(story):
        async def main(home):
            stacks = Stacks(home)
            await stacks.start()
            await story(stacks)

        play(tmp_path, main)

    return run_story


READER = {"writes": (), "reads": ("media",)}


@pytest.mark.parametrize(
    ("blog", "shop", "effect"),
    [
        (READER, {"labels": STOP}, "stop the tasks"),
        (READER, {"labels": {"standbys": "1"}}, "replicate"),
        ({}, {"labels": {"on-drain": "move"}, "writes": ("shop_data",), "reads": ("media",)}, "move"),
        ({}, {"labels": LIVE}, "back up"),
        ({"labels": LIVE}, {"more": APART}, "end the backups"),
        ({"labels": STOP}, {**READER, "own": {"swarm-agent.drain": "1h"}}, "delay"),
    ],
)
def test_effect_on_another_stack_needs_the_permission(run, blog, shop, effect):
    async def story(stacks):
        assert await stacks.apply("blog", **blog) == ""
        error = await stacks.apply("shop", **shop)
        assert (f"would {effect}" in error, "shared-volumes" in error, "blog" in error) == (True, True, False)
        assert await stacks.allow("shared-volumes") == await stacks.apply("shop", **shop) == ""
        assert f"stack shop would {effect}" in await stacks.allow()

    run(story)


@pytest.mark.parametrize("first", ["blog", "shop"])
def test_restricted_stack_does_not_join_the_group_of_another_stack(run, first):
    async def story(stacks):
        specs = {"blog": {"labels": {"standbys": "1"}}, "shop": {"writes": ("media", "shop_data")}}
        assert await stacks.apply(first, **specs.pop(first)) == ""
        second, spec = specs.popitem()
        assert "fail over together with another stack" in await stacks.apply(second, **spec)
        assert await stacks.allow("shared-volumes") == await stacks.apply(second, **spec) == ""

    run(story)


def test_stack_backs_up_its_own_data_without_the_permission(run):
    async def story(stacks):
        assert await stacks.apply("shop", STOP) == ""
        assert stacks.may_back_up("media")
        assert "cannot mount volume media" in await stacks.apply("blog", **READER)
        assert await stacks.apply("shop", LIVE) == await stacks.apply("blog", **READER) == ""
        assert await stacks.apply("shop", {**LIVE, "backup.schedule": "@daily"}) == ""
        assert stacks.may_back_up("media")

    run(story)


def test_effect_from_an_earlier_release_stays_until_it_is_changed(run, monkeypatch):
    async def story(stacks):
        with monkeypatch.context() as patch:
            patch.setattr(other_stacks, "check_service", lambda *_: None)
            assert await stacks.apply("blog", **READER) == await stacks.apply("shop", STOP) == ""
        assert await stacks.apply("blog", **READER) == await stacks.apply("shop", STOP) == ""
        assert await stacks.apply("shop", STOP, more={"Mode": {"Replicated": {"Replicas": 0}}}) == ""
        service = await stacks.home.get("/services/shop_web")
        target = f"/services/shop_web/update?version={service['Version']['Index']}&rollback=previous"
        assert await stacks.post(target, service["Spec"]) == ""
        assert await stacks.allow("run") == ""
        assert not stacks.may_back_up("media")
        assert "would stop" in await stacks.apply("shop", {**STOP, "backup.schedule": "* * * * *"})

    run(story)


def test_backup_of_an_own_volume_does_not_include_that_of_another_stack(run):
    async def story(stacks):
        opt_out = {"swarm-agent.no-backup": "media"}
        assert await stacks.apply("blog", STOP) == ""
        assert await stacks.apply("shop", STOP, writes=("shop_data", "media"), own=opt_out) == ""
        for name in ("shop_data", "media"):
            assert managed.list_backup_group(stacks.store, name) == [name]
        assert (stacks.may_back_up("shop_data"), stacks.may_back_up("media")) == (True, False)
        assert await stacks.allow("shared-volumes") == ""
        assert stacks.may_back_up("media")

    run(story)


def test_advised_permission_is_accepted(run):
    async def story(stacks):
        assert await stacks.apply("blog") == ""
        assert "list shared-volumes under allow" in await stacks.apply("shop", LIVE)
        assert await stacks.allow("shared-volumes") == ""
        assert await stacks.apply("shop", LIVE) == ""

    run(story)
