"""A stack under a new name is warned of its former volumes, and a deliberate copy is not."""

import base64
import json

from swarm_agent.access.identities.scoped_store import ScopedStore
from swarm_agent.access.identities.visibility import ReadScope
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import StackSpec
from swarm_agent.stacks.planning import renamed_stacks
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401
from tests.sim.stacks.test_sim_relative_mounts import play

DB = {"image": "web:1", "volumes": ["data:/data"], "ports": ["5432:5432"]}


async def read(c, name, volume=None, **services):
    text = json.dumps({"services": services or {"db": DB}, "volumes": {"data": volume or {}}})
    contents = {"/compose.yaml": base64.b64encode(text.encode()).decode()}
    body = {"Files": list(contents), "Contents": contents, "Name": name, "Digests": False}
    return await c.api("POST", "/swarm-agent/compose", body, "cautions=1")


async def is_warned(c, name, volume=None, **services):
    found = await read(c, name, volume, **services)
    assert not found["Warnings"]  # these would fail --strict
    return "is stack my_shop under a new name, its data is still in my_shop_data." in str(found["Cautions"])


def test_new_name_is_warned_of_the_former_volumes():
    async def story(c):
        await c.api(
            "POST", "/swarm-agent/stacks/my_shop/deploy", {"Spec": (await read(c, "my_shop"))["Spec"]}
        )
        await c.until_running("my_shop_db", 1)
        await c.until(
            "the volume", lambda: "" if any(n.description.volumes for n in c.store.nodes.all()) else "-"
        )
        assert await is_warned(c, "store")
        assert not await is_warned(c, "my_shop")
        assert not await is_warned(c, "shop-staging")
        assert not await is_warned(c, "store", db=DB | {"ports": ["5433:5432"]})
        assert not await is_warned(c, "store", db=DB | {"image": "other:1"})
        await c.api("DELETE", "/swarm-agent/stacks/my_shop")
        assert await is_warned(c, "store", db=DB | {"image": "other:1"})
        assert not await is_warned(c, "my_shop")
        assert not await is_warned(c, "store", cache=DB)
        assert not await is_warned(c, "store", {"name": "my_shop_data"})
        spec = normalise((await read(c, "store"))["Spec"], StackSpec)
        for stacks in ({"store"}, {"store", "my_shop"}):
            visible = ScopedStore(ReadScope(frozenset(stacks), is_viewer=False))
            visible.follow(c.store)
            assert bool(renamed_stacks.list_warnings(visible, "store", spec)) == ("my_shop" in stacks)

    play(story)
