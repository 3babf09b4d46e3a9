"""Where a deployment finds the facts of an image."""

from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.data.api.image_facts import read_image_facts
from tests.lib.fake_engine import Program
from tests.lib.sim_images import MadeImage, make_layer, push
from tests.sim.stacks.test_sim_defaults import WEB, play
from tests.sim.stacks.test_sim_outcomes import service


def with_volume(path):
    return Program(config={"Volumes": {path: {}}})


def test_images_are_read_from_the_store_the_nodes_and_the_registry():
    async def story(c):
        uploaded = await push(c["m1"], WEB, MadeImage(make_layer(1), config={"Volumes": {"/built": {}}}))
        c["m1"].engine.registry = {"new:1": with_volume("/new"), "moved:1": with_volume("/newer")}
        c["w1"].engine.images |= {"loaded:1": with_volume("/one"), "moved:1": with_volume("/older")}
        c["w2"].engine.images["loaded:1"] = with_volume("/two")
        c["w3"].engine.faults.frozen = True
        images = (uploaded, "new:1", "moved:1", "loaded:1", "missing:1")
        specs = [normalise(service("web", image), ServiceSpec) for image in images]
        found = await read_image_facts(c["m1"].daemon, specs)
        assert {image: facts.volumes for image, facts in found.items()} == {
            uploaded: ("/built",),
            "new:1": ("/new",),
            "moved:1": ("/newer",),
            "loaded:1": ("/one", "/two"),
        }

    play(story, workers=3)
