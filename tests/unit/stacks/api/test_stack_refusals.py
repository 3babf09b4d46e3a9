"""What `plan` and `deploy` both refuse, and how they name the cause."""

import pytest

from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.images import UPLOAD_DOMAIN
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import stack_checks, templates
from swarm_agent.core.objects.spec.specs import EndpointSpec, PortConfig, ServiceSpec, StackSpec
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401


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
        assert "pass --prune to remove services" in await refuse(s, repeat(9, 1_000_000, "t"))
        assert "service shop_t0 created" in await s.deploy("--prune")

    shop(story)


def test_oversized_service_is_refused(shop):  # noqa: F811
    async def story(s):
        error = await refuse(s, repeat(1, limits.STACK_SERVICE_BYTES))
        assert "service shop_s0: its spec has 1.1 MiB, and the limit is 1 MiB: move large" in error

    shop(story)


def test_error_names_how_many_ports_fit_into_a_service():
    def check(count):
        ports = tuple(
            PortConfig(protocol="udp", target_port=n, published_port=n, publish_mode="ingress")
            for n in range(20_000, 20_000 + count)
        )
        service = ServiceSpec(name="turn", endpoint_spec=EndpointSpec(ports=ports))
        stack_checks.check_size("shop", StackSpec(services=(service,)), {})

    check(12_400)
    with pytest.raises(InvalidSpec, match="it publishes 12500 ports, but only about 12400 fit"):
        check(12_500)


def test_oversized_request_is_refused_in_terms_of_the_stack(shop):  # noqa: F811
    async def story(s):
        for target in ("/swarm-agent/compose", "/swarm-agent/stacks/shop/plan"):
            status, error = await s.home.refusal("POST", target, {"Name": "x" * limits.STACK_BODY})
            assert (status, "the stack is too large" in error) == (413, True)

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


def with_fields(fields, name="web"):
    return f"services:\n  good: {{image: a}}\n  {name}:\n    image: a\n    {fields}\n"


LABELS = "deploy:\n      labels:\n        a: b\n        "
INVALID = {
    "name": (with_fields("", "busybox..24"), "3: services.busybox..24: name must be valid"),
    "long name": (with_fields("", "a" * 64), f"3: services.{'a' * 64}: name must be 63"),
    "constraint": (
        with_fields("""deploy: {placement: {constraints: ['node.labels.zone == "a"']}}"""),
        "5: services.web.deploy.placement.constraints: value",
    ),
    "memory": (
        with_fields("deploy: {resources: {limits: {memory: '512'}}}"),
        "5: services.web.deploy.resources: invalid memory value 512",
    ),
    "route": (
        with_fields(LABELS + "swarm-agent.http.port: eighty"),
        "8: services.web.deploy.labels.swarm-agent.http.port: label",
    ),
    "template": (
        with_fields("environment:\n      A: a\n      FORMAT: '{{ .Extension }}'"),
        "7: services.web.environment.FORMAT: ",
    ),
    "config": (with_fields("") + "configs:\n  a b: {content: a}", "7: configs.a b: "),
}


@pytest.mark.parametrize("case", INVALID)
def test_invalid_spec_is_refused_with_its_line(shop, case):  # noqa: F811
    async def story(s):
        text, expected = INVALID[case]
        assert f"swarmctl: compose.yaml:{expected}" in await refuse(s, text)

    shop(story)


def test_template_error_names_an_escape_that_works(shop):  # noqa: F811
    async def story(s):
        assert '(in variable FORMAT); {{ begins a template: write {{"{{"}}' in await refuse(
            s, INVALID["template"][0]
        )
        s.write("compose.yaml", INVALID["template"][0].replace("{{", '{{"{{"}}'))
        await s.deploy()
        (web,) = s.home.backend.store.services.by("name", "shop_web")
        container = templates.sample(web.spec.task_template.container_spec, "", {})
        assert "FORMAT={{ .Extension }}" in container.env

    shop(story)


def test_refusal_of_the_leader_names_the_service(shop):  # noqa: F811
    async def story(s):
        s.write("compose.yaml", with_fields(""))
        await s.deploy()
        assert s.home.backend.store.stacks.get("shop").spec.origins is None
        error = await refuse(s, with_fields("deploy: {mode: global}"))
        assert "service shop_web: service mode change is not allowed (compose.yaml:3)\n" in error

    shop(story)


def test_spec_without_files_is_refused_by_service(shop):  # noqa: F811
    async def story(s):
        template = {"ContainerSpec": {"Image": "a"}}
        service = {"Name": "shop_web", "Labels": {"swarm-agent.http.gzip": "a"}, "TaskTemplate": template}
        body = {"Spec": {"Services": [service]}}
        status, error = await s.home.refusal("POST", "/swarm-agent/stacks/shop/deploy", body)
        assert status == 400
        assert "service shop_web: label swarm-agent.http.gzip: no such option; known options are" in error

    shop(story)


@pytest.mark.parametrize(("typed", "meant"), [("host", "hosts"), ("prot", "port"), ("cert", "certificate")])
def test_misspelt_route_label_gets_a_suggestion(typed, meant):
    with pytest.raises(InvalidSpec, match=f"did you mean swarm-agent.http.{meant}"):
        options({f"swarm-agent.http.{typed}": "a"})


def test_unknown_uploaded_image_is_refused(shop):  # noqa: F811
    async def story(s):
        error = await refuse(s, f"services: {{web: {{image: {UPLOAD_DOMAIN}/web}}}}")
        assert f"service shop_web: image {UPLOAD_DOMAIN}/web was not found in the swarm" in error

    shop(story)
