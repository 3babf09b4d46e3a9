"""Large requests of viewers and deployers are refused before anything validates them."""

import json
import threading
from urllib.parse import quote

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from swarm_agent.access.identities.request_limits import has_more_values
from swarm_agent.core.api.docker import services
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.spec import validate
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.stacks.api import stacks
from tests.unit.access.identity_bed import encode
from tests.unit.access.policy.test_writes import DEPLOY, STACK_LABEL, build_service, build_stack, run

CREATE = "/services/create"
OWN = {STACK_LABEL: "shop"}
SLOW_TEMPLATE = 'A={{printf "%999999d%999999d" 1 1 | len}}'
LONG_LABEL = {**OWN, "swarm-agent.pre-start": "x" * (limits.IDENTITY_LABEL + 1)}
TEMPLATED = {"Labels": OWN, "Data": encode("x" * 400_000), "Templating": {"Name": "golang"}}
ANCHORS = f"services:\n  a: &a {{image: nginx, command: [{'x' * 100_000}]}}\n"
ANCHORS += "".join(f"  s{n}: *a\n" for n in range(11))
COMPOSE = {"Name": "shop", "Files": ["/c.yml"], "Contents": {"/c.yml": encode(ANCHORS), "/.env": None}}
LARGE = {
    "values": (CREATE, build_service(Args=[""] * limits.IDENTITY_VALUES), 413, "50000 values"),
    "bytes": (CREATE, build_service(Args=["x" * limits.IDENTITY_SPECS]), 400, "1 MiB of specs"),
    "label": ("/swarm-agent/plan", {**build_service(), "Labels": LONG_LABEL}, 400, "16384 characters"),
    "objects": (DEPLOY, build_stack(*[build_service()] * 1000), 400, "at most 1000 services"),
    "templates": (
        DEPLOY,
        build_stack(*(build_service(f"s{n}", Env=[SLOW_TEMPLATE]) for n in range(20))),
        400,
        "this limit applies to the whole request",
    ),
    "compose": ("/swarm-agent/compose", COMPOSE, 400, "1 MiB of specs"),
    "templated configs": (
        DEPLOY,
        build_stack(build_service(), Configs=[{"Name": f"shop_{n}", **TEMPLATED} for n in range(3)]),
        400,
        "1 MiB of specs",
    ),
}


@pytest.mark.parametrize("case", LARGE)
def test_large_body_is_refused_before_validation(tmp_path, monkeypatch, case):
    async def story(swarm):
        target, body, status, cause = LARGE[case]
        await swarm.restrict()
        await swarm.deploy("deployer")
        monkeypatch.setattr(validate, "service", None)
        assert cause in await swarm.refuse("deployer", target, body, status)

    run(tmp_path, story)


def test_large_configs_and_the_requests_of_admins_are_accepted(tmp_path):
    async def story(swarm):
        await swarm.restrict()
        configs = [{"Name": f"shop_{n}", "Labels": OWN, "Data": encode("x" * 400_000)} for n in range(3)]
        await swarm.deploy("deployer", build_service(Args=['",[{' * 20_000]), Configs=configs)
        await swarm.post("admin", CREATE, {**build_service("other"), "Labels": LONG_LABEL})

    run(tmp_path, story)


def test_large_query_is_refused(tmp_path):
    async def story(swarm):
        filters = quote(json.dumps({"id": ["a"] * limits.IDENTITY_FILTER_VALUES}))
        for query, status in ((f"filters={filters}", 400), (f"a={'x' * limits.IDENTITY_HEAD}", 431)):
            assert "at most" in await swarm.refuse("viewer", f"/tasks?{query}", None, status, "GET")
            assert await swarm.call("admin", "GET", f"/tasks?{query}") == (200, [])

    run(tmp_path, story)


def count_values(value):
    """An empty list or object counts twice."""
    if not isinstance(value, list | dict):
        return 1
    return 1 + max(1, sum(map(count_values, value.values() if isinstance(value, dict) else value)))


TEXTS = st.text('\\",[{a', max_size=5)


@settings(max_examples=30)
@given(st.recursive(TEXTS | st.none(), lambda one: st.lists(one) | st.dictionaries(TEXTS, one), max_leaves=8))
def test_values_are_counted_whatever_the_strings_contain(value):
    document, count = json.dumps([value]).encode(), count_values(value)
    assert has_more_values(document, count - 1)
    assert not has_more_values(document, count)


@pytest.mark.parametrize(("module", "target"), [(services, CREATE), (stacks, DEPLOY)])
def test_large_spec_is_converted_off_the_event_loop(tmp_path, monkeypatch, module, target):
    threads = []

    def record_thread(*arguments):
        threads.append(threading.current_thread())
        return normalise(*arguments)

    async def story(swarm):
        await swarm.deploy("admin")
        monkeypatch.setattr(module, "normalise", record_thread)
        service = build_service(Args=["x" * 100_000])
        await swarm.post("admin", target, service if target == CREATE else build_stack(service))
        assert threads
        assert threading.current_thread() not in threads

    run(tmp_path, story)
