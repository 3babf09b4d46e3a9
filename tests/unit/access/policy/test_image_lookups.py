"""A restricted stack keeps the volumes of its images, and cannot have other images looked up."""

from swarm_agent.core.objects.image_facts import ImageFacts
from tests.unit.access.policy.test_writes import DEPLOY, build_service, build_stack, run


def recommend(**container):
    spec = build_service(**container)
    spec["Labels"]["swarm-agent.defaults"] = "recommended"
    return spec


def test_deployer_keeps_volumes_and_reads_only_listed_images(tmp_path):
    async def story(swarm):
        backend = swarm.home.backend
        backend.registry = dict.fromkeys(("nginx:1", "other.test/app:1"), ImageFacts(volumes=("/data",)))
        await swarm.restrict()
        foreign = recommend(Image="other.test/app:1")
        assert "not in the policy's images" in await swarm.refuse("deployer", DEPLOY, build_stack(foreign))
        assert backend.registry_reads == []
        await swarm.deploy("deployer", recommend())
        assert swarm.get().kept_paths == ("/data",)

    run(tmp_path, story)


def test_image_is_read_with_the_login_of_the_deployment(tmp_path):
    async def story(swarm):
        await swarm.post("admin", DEPLOY, build_stack(recommend()) | {"RegistryAuth": {"shop_web": "e30="}})
        assert swarm.home.backend.registry_reads == [("nginx:1", ("e30=",))]

    run(tmp_path, story)
