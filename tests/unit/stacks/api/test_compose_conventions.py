"""Compose's conventions under the recommended defaults, and plans that no engine would start."""

import pytest

from swarm_agent.core.agent.tasks.container import create_body
from swarm_agent.core.objects.labels.finishing import can_finish
from tests.ansible.in_process import Modules
from tests.unit.core.agent.test_container import PLAIN, TASK
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_stacks
from tests.unit.stacks.api.test_stack_defaults import DOCKER, RECOMMENDED, find, set_label

shop = test_stacks.shop


async def deploy(s, fields, head=RECOMMENDED, tail=""):
    s.write("compose.yaml", f"{head}services:\n  a: {{image: a, {fields}}}\n{tail}")
    return "\n".join(await s.deploy())


def get_revision(s, name="a"):
    return s.home.backend.store.revisions.get(find(s, name).revision_id)


def get_access(s):
    host = create_body(TASK, get_revision(s), PLAIN)["HostConfig"]
    return host.get("Privileged"), host.get("PidMode")


def set_engines(s, **versions):
    for node in list(s.home.backend.store.nodes.all()):
        description = replace(node.description, engine_version=versions[node.description.hostname])
        s.home.backend.put(replace(node, description=description))


def test_host_access_follows_the_file(shop):
    async def story(s):
        assert "warning" not in await deploy(s, "privileged: true, pid: host")
        assert get_access(s) == (True, "host")
        await deploy(s, "privileged: false, pid: host")
        assert get_access(s) == (None, "host")
        assert "have to run in one service" in await deploy(s, "privileged: true, pid: 'service:b'")
        assert get_access(s) == (True, None)
        await deploy(s, "privileged: true", DOCKER)
        assert get_access(s) == (True, None)
        strict = "pid: host, deploy: {labels: {swarm-agent.singleton: strict}}"
        await deploy(s, "")
        assert "could outlive the task" in await deploy(s, strict)

    shop(story)


def test_switch_grants_no_host_access_until_asked(shop):
    async def story(s):
        assert "or write x-swarm-defaults: recommended" in await deploy(s, "privileged: true", DOCKER)
        for _ in range(2):
            assert "already runs without it" in await deploy(s, "privileged: true")
            assert get_access(s) == (None, None)
        await deploy(s, "privileged: true, deploy: {labels: {swarm-agent.privileged: 'true'}}")
        assert get_access(s) == (True, None)

    shop(story)


@pytest.mark.parametrize(
    ("head", "words", "expected"),
    [
        (RECOMMENDED, ["shop"], "P=shop-a"),
        (RECOMMENDED + "name: shop\n", [], "P=shop-a"),
        (RECOMMENDED + "name: other\n", ["shop"], "P=shop-a"),
        (RECOMMENDED + "x-a: ${COMPOSE_PROJECT_NAME:?}\n", ["shop"], "P=shop-a"),
        (DOCKER, ["shop"], "P=-a"),
    ],
)
def test_variable_has_the_name_of_the_project(shop, head, words, expected):
    async def story(s):
        s.write("a.env", "P=${COMPOSE_PROJECT_NAME}-a\n")
        s.write("compose.yaml", head + "services: {a: {image: a, env_file: a.env}}")
        await s.ctl("deploy", "-d", *words)
        assert find(s, "a").spec.task_template.container_spec.env == (expected,)

    shop(story)


def is_finishing(s):
    spec = find(s, "a").spec
    return can_finish(spec.labels, spec.task_template)


@pytest.mark.parametrize(
    ("fields", "finishes"),
    [
        ("", True),
        ("scale: 2", True),
        ("healthcheck: {disable: true}", True),
        ("restart: always", False),
        ("restart: always, deploy: {labels: {swarm-agent.restart: until-finished}}", False),
        ("deploy: {restart_policy: {delay: 1h}}", False),
        ("deploy: {labels: {swarm-agent.restart: policy}}", False),
        ("ports: ['80']", False),
        ("expose: ['80']", False),
        ("healthcheck: {test: x}", False),
        ("deploy: {labels: {swarm-agent.http.hosts: a.internal, swarm-agent.http.port: '80'}}", False),
    ],
)
def test_new_service_can_finish_unless_it_is_a_server(shop, fields, finishes):
    async def story(s):
        tail = "  b: {image: b, depends_on: [a]}"
        await deploy(s, fields, tail=tail)
        assert is_finishing(s) == finishes
        assert await deploy(s, fields, tail=tail) == "nothing has changed"

    shop(story)


def test_deployed_service_keeps_its_policy(shop):
    async def story(s):
        await deploy(s, "", DOCKER)
        await deploy(s, "")
        assert not is_finishing(s)

    shop(story)


def test_service_keeps_the_default_policy_of_0_9_0(shop):
    async def story(s):
        await deploy(s, "restart: on-failure")
        revision = get_revision(s)
        await deploy(s, "")
        assert get_revision(s) == revision

    shop(story)


def test_service_can_finish_until_it_becomes_a_server(shop):
    async def story(s):
        await deploy(s, "")
        assert "swarm-agent.restart" not in await s.ctl("export", "shop")
        await deploy(s, "", DOCKER)
        assert is_finishing(s)
        await deploy(s, "ports: ['80']")
        assert not is_finishing(s)

    shop(story)


def test_ipv6_subnet_is_ignored_without_ipv6(shop):
    async def story(s):
        ipam = "{config: [{subnet: 172.22.1.0/24}, {subnet: 'fd00:1::/64'}]}"
        await deploy(s, "", tail=f"networks: {{default: {{enable_ipv6: false, ipam: {ipam}}}}}")
        network = await s.home.get("/networks/shop_default?scope=swarm")
        assert [one["Subnet"] for one in network["IPAM"]["Config"]] == ["172.22.1.0/24"]

    shop(story)


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ("mem_limit: 5m", "below 6 MiB"),
        ("network_mode: host, sysctls: {net.core.somaxconn: 9}", "set it on the hosts"),
        ("logging: {driver: json-file, options: {max-files: '3'}}", "has no option max-files"),
        ("logging: {driver: local, options: {max-size: big}}", "a size such as 10m"),
        ("dns: 10.9.0.2, networks: {default: {ipv4_address: 10.9.0.2}}", "cannot have the fixed address"),
        ("tmpfs: ['/t:bind']", "invalid option 'bind' of tmpfs /t"),
        ("network_mode: 'service:b'", "cannot share a network namespace"),
        ("network_mode: 'container:vpn'", "connect to vpn in place"),
        ("volumes_from: [b]", "mount the same named volume in both services"),
        ("volumes: ['v:/v']", "no node has the external volume v"),
    ],
)
def test_what_cannot_work_is_refused_with_either_meaning(shop, fields, cause):
    async def story(s):
        for head in (RECOMMENDED, DOCKER):
            assert cause in await deploy(s, fields, head, "volumes: {v: {external: true}}")
        assert not len(s.home.backend.store.services)

    shop(story)


def test_only_our_clients_are_refused_a_service_that_cannot_start(shop, capsys):
    async def story(s):
        async def apply(name, **more):
            options = {"name": name, "image": "a", "limits": {"memory": "5M"}, "resolve_image": False, **more}
            return await Modules(s.home, capsys).run("swarm_service", wait=False, **options)

        assert "below 6 MiB" in (await apply("ours"))["msg"]
        template = {"ContainerSpec": {"Image": "a"}, "Resources": {"Limits": {"MemoryBytes": 5 << 20}}}
        spec = {"Name": "theirs", "TaskTemplate": template}
        assert (await s.home.ask("POST", "/services/create", spec))[0] == 201
        assert (await apply("theirs", replicas=0))["changed"]

    shop(story)


@pytest.mark.parametrize(
    ("head", "deploy_fields", "finishes"),
    [
        ("", "replicas: 2", True),
        ("", "mode: global", False),
        ("", "placement: {constraints: [node.role==manager]}", False),
        ("", "update_config: {delay: 1s}", False),
        (RECOMMENDED, "update_config: {delay: 1s}", True),
    ],
)
def test_service_for_a_swarm_finishes_only_if_its_file_states_so(shop, head, deploy_fields, finishes):
    async def story(s):
        await set_label(s)
        output = await deploy(s, f"deploy: {{{deploy_fields}}}", head)
        assert is_finishing(s) == finishes
        assert ("an exit with 0 does not restart a." in output) == (finishes and not head)
        assert await deploy(s, f"deploy: {{{deploy_fields}}}", head) == "nothing has changed"

    shop(story)


def test_subpath_needs_a_new_engine(shop):
    async def story(s):
        fields = "volumes: [{type: volume, source: v, target: /v, volume: {subpath: a}}], scale: 2"
        set_engines(s, host1="20.10.24+dfsg1", host2="25.0.5")
        assert "needs Engine 26: upgrade" in await deploy(s, fields, tail="volumes: {v: }")
        set_engines(s, host1="20.10.24+dfsg1", host2="26.1.5")
        await deploy(s, fields, tail="volumes: {v: }")
        store = s.home.backend.store
        assert {store.nodes.get(one.node_id).description.hostname for one in store.tasks.all()} == {"host2"}

    shop(story)


def test_each_risk_is_reported_once(shop, capsys):
    async def story(s):
        set_engines(s, host1="20.10.24", host2="28.0.0")
        fields = "volumes: ['/srv/a:/a:z'], cpu_shares: 2, environment: [A=$UNSET_VARIABLE], scale: 3"
        more = (
            ", healthcheck: {test: x, start_interval: 1s}, deploy: {placement: {constraints: [node.id==x]}, "
            "labels: [swarm-agent.health.start-timeout=0]}"
        )
        text = f"services:\n  a: {{image: a, {fields}{more}}}\n  b: {{image: b, {fields}}}"
        s.write("compose.yaml", text)
        risks = ("UNSET_VARIABLE", "selinux", "/srv/a exists on no node", "start interval")
        planned = await s.ctl("plan", "shop")
        assert planned.count("constraints: scheduling constraints") == 1
        options = {"compose": [str(s.folder / "compose.yaml")], "resolve_image": "never", "detach": True}
        result = await Modules(s.home, capsys).run("swarm_stack", check=True, name="shop", **options)
        for output in (planned, "\n".join(result["warnings"]), "\n".join(await s.deploy())):
            assert {risk: output.count(risk) for risk in risks} == dict.fromkeys(risks, 1)

    shop(story)
