"""What swarmctl and the modules print about ``x-swarm-standbys``."""

import yaml

from swarm_agent.core.objects import features
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, NO_STANDBY
from tests.ansible.test_credentials import Modules
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_relative_mounts
from tests.unit.stacks.api.test_stacks import with_nodes

run = test_relative_mounts.run
PRICE = "a failover begins 2m after a server is lost"
WAITING = "shop_data: not protected yet"


def declare(shop, standbys="1", mounts="'data:/d'"):
    services = f"services: {{db: {{image: 'db:1', volumes: [{mounts}]}}}}"
    shop.write("compose.yaml", f"x-swarm-standbys: {standbys}\nvolumes: {{data: {{}}}}\n{services}")
    return {"name": "shop", "compose": [str(shop.folder / "compose.yaml")], "resolve_image": "never"}


def equip(shop):
    backend = shop.home.backend
    with_nodes(shop.home, "host2", "host3")
    for node in list(backend.store.nodes.all()):
        description = replace(node.description, volume_tools=("btrfs", "restic", "rsync"))
        spec = replace(node.spec, role="manager")
        backend.put(replace(node, description=description, spec=spec, feature_level=features.CURRENT))


def test_plan_always_states_the_price_and_a_deployment_only_once(run):
    async def story(shop):
        equip(shop)
        declare(shop)
        for verb in (["plan"], ["deploy", "-d"]):
            output = await shop.ctl(*verb, "shop", "--strict")
            assert (output.count(PRICE), f"standbys: {WAITING}" in output) == (1, True)
        assert (await shop.ctl("plan", "shop")).count(f"standbys: {PRICE}") == 1
        assert PRICE not in await shop.ctl("deploy", "-d", "shop")
        assert "not protected yet" in await shop.ctl("ps", "shop")

    run(story)


def test_folder_opts_out_and_the_export_keeps_the_labels(run):
    async def story(shop):
        equip(shop)
        (shop.folder / "tmp").mkdir()
        declare(shop, "{volumes: {./tmp: false}}", "'data:/d', './tmp:/t'")
        assert "volume shop_dir.tmp has opted out" in await shop.ctl("deploy", "-d", "shop")
        exported = await shop.ctl("export", "shop")
        labels = yaml.safe_load(exported)["services"]["db"]["deploy"]["labels"]
        assert (labels[GROUP_LABEL], labels[NO_STANDBY]) == ("shop", "shop_dir.tmp")
        shop.write("compose.yaml", exported)
        assert "nothing would change" in await shop.ctl("plan", "shop")

    run(story)


def test_modules_report_the_standbys_and_check_mode_accepts_missing_hosts(run, capsys):
    async def story(shop):
        modules, stack = Modules(shop.home, capsys), declare(shop)
        mounts = [{"type": "volume", "source": "db", "target": "/d"}]
        listed = {"name": "db", "image": "db:1", "labels": {GROUP_LABEL: "site"}, "mounts": mounts}
        assert "swarm_agent_volume_pool_size" in str(await modules.run("swarm_stack", check=True, **stack))
        assert "no hosts for standbys yet" in str(await modules.run("swarm_service", check=True, **listed))
        assert (await modules.run("swarm_stack", **stack))["failed"]
        equip(shop)
        lists = {"owner": "inventory", "stacks": [stack], "services": [listed]}
        assert str(await modules.run("swarm_workloads", check=True, **lists)).count(PRICE) == 2
        result = await modules.run("swarm_stack", detach=True, **stack)
        assert [group["state"] for group in result["standbys"]["groups"]] == ["waiting"]
        assert PRICE in str(result["warnings"])
        assert "not protected yet" in str(result["warnings"])

    run(story)
