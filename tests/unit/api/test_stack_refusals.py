"""What `plan` and `deploy` both refuse, and how they name the cause."""

import pytest

from swarm_agent.objects import limits
from tests.unit.api.backend_double import replace
from tests.unit.api.test_stacks import shop  # noqa: F401


async def refuse(s, text, *words):
    """Return the error, which both commands must give without a change."""
    s.write("compose.yaml", text)
    index = s.home.backend.store.index
    planned, deployed = await s.ctl("plan", "shop", *words), await s.ctl("deploy", "shop", "-d", *words)
    assert planned == deployed
    assert planned.endswith("exit 2")
    assert s.home.backend.store.index == index
    return planned


def repeat(count, size, prefix="s"):
    services = "".join(f"  {prefix}{n}: {{image: a, environment: *env}}\n" for n in range(count))
    return f"x-env: &env {{A: {'x' * size}}}\nservices:\n{services}"


def test_oversized_stack_is_refused(shop):  # noqa: F811
    async def story(s):
        error = await refuse(s, repeat(17, 1_000_000))
        assert "stack shop has 16.3 MiB of specs, secrets and configs, and the limit is 16 MiB" in error
        assert "its largest object is service shop_s10 with 977 KiB" in error

    shop(story)


def test_undeclared_services_count_unless_they_are_pruned(shop):  # noqa: F811
    async def story(s):
        s.write("compose.yaml", repeat(9, 1_000_000))
        await s.deploy()
        assert "remove services with --prune" in await refuse(s, repeat(9, 1_000_000, "t"))
        assert "service shop_t0 created" in await s.deploy("--prune")

    shop(story)


def test_oversized_service_is_refused(shop):  # noqa: F811
    async def story(s):
        error = await refuse(s, repeat(1, limits.STACK_SERVICE_BYTES))
        assert "service shop_s0: its spec has 1.1 MiB, and the limit is 1 MiB" in error

    shop(story)


def test_oversized_request_is_refused_in_terms_of_the_stack(shop):  # noqa: F811
    async def story(s):
        for target in ("/swarm-agent/compose", "/swarm-agent/stacks/shop/plan"):
            status, error = await s.home.refusal("POST", target, {"Name": "x" * limits.STACK_BODY})
            assert (status, "the stack is too large" in error) == (413, True)

    shop(story)


@pytest.mark.parametrize("count", [2, 9])
def test_large_change_needs_level_10(shop, count):  # noqa: F811
    async def story(s):
        s.home.backend.put(replace(s.home.backend.store.cluster, feature_level=9))
        assert "feature level 10: upgrade all managers" in await refuse(s, repeat(count, 1_000_000))

    shop(story)


@pytest.mark.parametrize(
    "text",
    [
        "services: {web: {image: a}, Web: {image: a}}",
        "services: {a: {image: a}}\nconfigs: {a: {name: c, content: a}, b: {name: c, content: b}}",
    ],
)
def test_two_objects_of_one_name_are_refused(shop, text):  # noqa: F811
    async def story(s):
        assert "the stack has another" in await refuse(s, text)

    shop(story)


def test_object_that_is_declared_twice_is_created_once(shop):  # noqa: F811
    async def story(s):
        s.write("compose.yaml", "services: {a: {image: a}}\nconfigs: {a: &a {name: c, content: a}, b: *a}")
        assert (await s.deploy()).count("config c created") == 1

    shop(story)
