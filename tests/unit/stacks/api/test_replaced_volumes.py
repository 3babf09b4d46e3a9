"""A plan warns if a deployed database would get another volume."""

import json

import pytest

from tests.unit.stacks.api.test_stacks import shop

__all__ = ["shop"]
DATA = "/var/lib/postgresql/data"


def write(s, mounts):
    db = {"image": "postgres:17", "volumes": mounts}
    db["deploy"] = {"labels": {"swarm-agent.volume-affinity": "require"}}
    s.write("compose.yaml", json.dumps({"services": {"db": db}, "volumes": dict.fromkeys(("a", "b", "c"))}))


@pytest.mark.parametrize(
    ("mounts", "warns"),
    [([f"b:{DATA}"], True), (["b:/var/lib/postgresql"], True), ([f"a:{DATA}", "b:/dumps"], False)],
)
def test_only_a_new_data_volume_gets_a_warning(shop, mounts, warns):
    async def story(s):
        write(s, [f"a:{DATA}", "c:/dumps"])
        await s.deploy()
        write(s, mounts)
        output = await s.ctl("plan", "shop")
        assert ("warning: database shop_db would switch to shop_b" in output) == warns, output
        assert "service shop_db updated" in await s.deploy("--strict")

    shop(story)
