"""The default backup target: how it is set, and which volumes it covers."""

import pytest

from swarm_agent.core.objects import features
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.data.backups.control import coverage, state_backups
from swarm_agent.data.map import data_map
from swarm_agent.data.map.managed import find_backup
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_swarmctl_calls import swarmctl

BACKUP = "swarm-agent.volume.backup."
OTHER = {"repository": "/other", "secret": "restic", "schedule": "@daily"}
DEFAULT = OTHER | {"repository": "/default", "default": True}


def describe(name="db", image="postgres:17", labels=None, target="/var/lib/postgresql/data", **more):
    mounts = [{"Type": "volume", "Source": "shop_data", "Target": target}]
    template = {"ContainerSpec": {"Image": image, "Mounts": mounts}}
    return {"Name": name, "Labels": labels or {}, "TaskTemplate": template, **more}


class Swarm:
    def __init__(self, home, capsys):
        self.home, self.store, self.modules = home, home.backend.store, Modules(home, capsys)

    async def declare(self, **targets):
        return await self.modules.run("swarm_settings", backup_targets=targets)

    async def create(self, spec):
        """Return the error, if any."""
        return (await self.home.ask("POST", "/services/create", spec))[1].get("message", "")

    def judge(self):
        """Return the volume's repository, or else its problem, which is empty if it needs no backup."""
        (store,) = coverage.list_stores(self.store, min(self.store.services.all(), key=lambda s: s.spec.name))
        backup = find_backup(self.store, "shop_data")
        assert bool(backup) == bool(store.method) != bool(store.problem or store.is_excluded)
        return backup.repository if backup else store.problem


@pytest.fixture
def run(tmp_path, capsys):
    def start(scenario):
        async def main(home):
            await home.ask("POST", "/secrets/create", {"Name": "restic", "Data": "eA=="})
            await scenario(Swarm(home, capsys))

        play(tmp_path, main)

    return start


SIDECAR = describe("sidecar", "web:1", target="/files")
GLOBAL = {"Mode": {"Global": {}}}


@pytest.mark.parametrize(
    ("specs", "expected"),
    [
        ([describe()], "/default"),
        ([describe(), SIDECAR], "/default"),
        ([describe(), SIDECAR | {"Labels": {"swarm-agent.no-backup": "*"}}], "/default"),
        ([describe(labels={f"{BACKUP}target": "other"}), SIDECAR], "/other"),
        ([describe(labels={"swarm-agent.no-backup": "shop_data"})], ""),
        ([describe(labels={"swarm-agent.volume-affinity": "prefer"})], ""),
        ([describe(image="web:1", target="/tmp")], ""),
        ([describe(image="rabbitmq:4", target="/var/lib/rabbitmq")], f"{BACKUP}consistency to stop"),
        ([describe(image="gitea/gitea:1", target="/data"), SIDECAR], f"{BACKUP}consistency to stop"),
        ([describe(image="web:1", **GLOBAL)], f"is global: give db the label {BACKUP}target=main"),
        ([describe(image="web:1", Mode={"ReplicatedJob": {}})], f"give db the label {BACKUP}target=main"),
    ],
)
def test_coverage(run, specs, expected):
    async def scenario(swarm):
        await swarm.declare(other=OTHER)
        assert [await swarm.create(spec) for spec in specs] == [""] * len(specs)
        before = list(swarm.store.services.all()), data_map.find_policy(swarm.store, "shop_data")
        assert (await swarm.declare(main=DEFAULT, other=OTHER))["changed"]
        assert swarm.judge().endswith(expected) if expected else not swarm.judge()
        assert (list(swarm.store.services.all()), data_map.find_policy(swarm.store, "shop_data")) == before

    run(scenario)


@pytest.mark.parametrize(
    ("labels", "consistency"),
    [({"consistency": "stop"}, "stop"), ({"consistency": "live"}, "live"), ({"exclude": "tmp"}, None)],
)
def test_labels_without_a_target_adjust_the_default(run, labels, consistency):
    async def scenario(swarm):
        spec = describe(image="gitea/gitea:1", labels={BACKUP + key: text for key, text in labels.items()})
        await swarm.declare(main=OTHER)
        assert "no default target applies" in await swarm.create(spec)
        await swarm.declare(main=DEFAULT)
        assert await swarm.create(spec) == ""
        backup = find_backup(swarm.store, "shop_data")
        assert (backup and backup.consistency) == consistency

        refusal = (await swarm.declare(main=OTHER))["msg"]
        assert f"service db need the default target: first give it the label {BACKUP}target=main" in refusal
        assert (await swarm.declare(next=DEFAULT))["changed"]

    run(scenario)


def test_policy_has_to_list_the_default(run):
    async def scenario(swarm):
        async def restrict(*targets):
            policy = {"images": ["postgres"], "backup_targets": list(targets)}
            assert (await swarm.modules.run("swarm_settings", stack_policies={"shop": policy}))["changed"]

        await swarm.declare(main=DEFAULT)
        await restrict()
        spec, labels = describe("shop_db", labels={STACK_LABEL: "shop"}), {STACK_LABEL: "shop"}
        await swarm.home.ask(
            "POST", "/networks/create", {"Name": "shop_net", "Driver": "overlay", "Labels": labels}
        )
        spec["TaskTemplate"]["Networks"] = [{"Target": "shop_net"}]
        assert await swarm.create(spec) == ""
        assert "list it under backup_targets in the stack's policy" in swarm.judge()
        await restrict("main")
        assert swarm.judge() == "/default"

    run(scenario)


@pytest.mark.parametrize(
    ("targets", "error"),
    [
        ({"a": DEFAULT, "b": DEFAULT}, "only one backup target can be the default: choose a or b"),
        ({"a": DEFAULT | {"schedule": None}}, "schedule: is required"),
        ({"a": DEFAULT | {"schedule": None, "shedule": "@daily"}}, "did you mean schedule"),
        ({"a": DEFAULT | {"default": "offsite"}}, "must be true or false"),
        ({"a": {"default": True}}, "repository: is required"),
    ],
)
def test_invalid_default_is_refused(run, targets, error):
    async def scenario(swarm):
        assert error in (await swarm.declare(**targets))["msg"]

    run(scenario)


def test_default_needs_a_complete_upgrade(run):
    async def scenario(swarm):
        swarm.home.backend.put(replace(swarm.store.cluster, feature_level=features.PREVIOUS))
        assert f"needs feature level {features.CURRENT}" in (await swarm.declare(main=DEFAULT))["msg"]
        assert (await swarm.declare(main=DEFAULT | {"default": False}))["changed"]
        assert not [label for label in swarm.store.cluster.spec.labels if label.endswith(".default")]

    run(scenario)


def test_default_can_also_take_the_state(run):
    async def scenario(swarm):
        targets = {"main": DEFAULT | {"state_secret": "state"}}
        assert [(await swarm.declare(**targets))["changed"] for _ in range(2)] == [True, False]
        await swarm.create(describe())
        assert state_backups.resolve_policy(swarm.store).secret == "state"
        assert find_backup(swarm.store, "shop_data").secret == "restic"

    run(scenario)


def test_swarmctl_chooses_and_unsets_the_default(run, capsys):
    async def scenario(swarm):
        async def choose(*words):
            return await swarmctl(swarm.home, capsys, "volume", "default-target", *words)

        await swarm.declare(main=DEFAULT, other=OTHER)
        await swarm.create(describe())
        assert "is main" in await choose()
        assert "is other" in await choose("other")
        assert swarm.judge() == "/other"
        assert "there is no default" in await choose("--unset")
        assert find_backup(swarm.store, "shop_data") is None

    run(scenario)
