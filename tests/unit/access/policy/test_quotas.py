"""The quotas for what stacks share besides memory and CPUs."""

import asyncio
import re

import pytest

from swarm_agent import cli
from swarm_agent.access.policy import quota
from swarm_agent.access.policy.certificate_orders import PERIOD, charge_order
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.policy_records import CertificateOrder, PolicySpec, StackPolicy
from swarm_agent.core.store.policies import get_policy
from tests.ansible.in_process import Modules
from tests.unit.access.policy.test_writes import DEPLOY, POLICIES, build_service, build_stack, run


def build_web(replicas=2, pids=100, hosts="a.example.com,b.example.com", **more):
    web = build_service(replicas=replicas)
    web["TaskTemplate"]["Resources"] = {"Limits": {"Pids": pids}}
    web["TaskTemplate"]["Networks"].append({"Target": "proxy"})
    web["Labels"] |= {"swarm-agent.http.hosts": hosts, "swarm-agent.http.port": "80"}
    return {**web, **more}


async def deploy_within(swarm, **limits):
    await swarm.post("admin", "/networks/create", {"Name": "proxy", "Driver": "overlay"})
    await swarm.restrict(networks="proxy", hosts="*.example.com", **limits)
    await swarm.deploy("deployer", build_web())


NETWORKS = [{"Name": f"shop_{name}", "Labels": {STACK_LABEL: "shop"}} for name in ("default", "second")]


@pytest.mark.parametrize(
    ("key", "used", "larger", "cause"),
    [
        ("pids", 200, build_stack(build_web(pids=101)), "202 process ids, and its limit is 200"),
        ("pids", 200, build_stack(build_web(pids=0)), "max_pids requires a limit"),
        ("networks", 1, build_stack(build_web(), Networks=NETWORKS), "2 networks, and its limit is 1"),
        ("addresses", 3, build_stack(build_web(3)), "4 addresses on shared networks, and its limit is 3"),
        ("routes", 2, build_stack(build_web(hosts="a.example.com,b.example.com,c.example.com")), "3 routes"),
    ],
)
def test_stack_cannot_grow_beyond_its_quota(tmp_path, key, used, larger, cause):
    async def story(swarm):
        await deploy_within(swarm, **{f"max_{key}": used})
        _, (shown,) = await swarm.call("deployer", "GET", POLICIES)
        assert (shown[key.title()], shown["Policy"][f"max_{key}"]) == (used, used)
        assert cause in await swarm.refuse("deployer", DEPLOY, larger)
        await swarm.restrict(networks="proxy", hosts="*.example.com")
        await swarm.post("deployer", DEPLOY, larger)

    run(tmp_path, story)


def test_service_without_a_virtual_ip_needs_one_address_less(tmp_path):
    async def story(swarm):
        await deploy_within(swarm, max_addresses=3)
        await swarm.deploy("deployer", build_web(3, EndpointSpec={"Mode": "dnsrr"}))

    run(tmp_path, story)


@pytest.mark.parametrize(("limits", "spare"), [({"max_pids": 550}, 3), ({"max_addresses": 5}, 2)])
def test_autoscaling_stays_within_the_quota(tmp_path, limits, spare):
    async def story(swarm):
        await deploy_within(swarm, max_routes=2, max_networks=1, **limits)
        assert (
            quota.count_spare_tasks(swarm.store, get_policy(swarm.store, "shop"), swarm.get().spec) == spare
        )

    run(tmp_path, story)


def test_order_counts_for_a_week_and_includes_its_retries():
    policy = StackPolicy(id="shop", spec=PolicySpec(), orders=(CertificateOrder(host="", at=1),) * 24)
    policy, refusal = charge_order(policy, "a", 2, is_retry=False)
    assert not refusal
    assert charge_order(policy, "a", 3, is_retry=True) == (policy, "")
    assert "its limit is 25" in charge_order(policy, "b", 3, is_retry=True)[1]
    for is_retry in (False, True):  # the same name again, and the attempt after that refusal
        policy, refusal = charge_order(policy, "a", PERIOD, is_retry=is_retry)
        assert refusal
    policy, refusal = charge_order(policy, "a", PERIOD + 1, is_retry=True)
    assert (len(policy.orders), refusal) == (2, "")


def test_module_and_swarmctl_set_and_show_the_quotas(tmp_path, capsys):
    async def story(swarm):
        policies = {"shop": {"max_routes": 4, "max_certificates": 7}}
        for changed in (True, False):
            result = await Modules(swarm.home, capsys).run("swarm_settings", stack_policies=policies)
            assert result["changed"] is changed, result
        await asyncio.to_thread(cli.main, ["--socket", swarm.home.path, "policy", "ls"])
        head, row = (re.split(" {2,}", line) for line in capsys.readouterr().out.splitlines())
        assert list(zip(head, row, strict=True))[-2:] == [("ROUTES", "0 of 4"), ("CERTIFICATES", "0 of 7")]

    run(tmp_path, story)
