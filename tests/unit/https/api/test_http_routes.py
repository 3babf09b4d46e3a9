"""The labels of HTTPS routes: what is accepted, and that no write gives a route to two services."""

import pytest

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.http_routes import MAX_ROUTES, HttpRoute
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Service, UpdateStatus
from swarm_agent.core.store import Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.https.control import http_admission
from tests.unit.core.api.backend_double import NODE_ID, play, replace
from tests.unit.core.api.test_ports import port, service
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401 - a fixture


def labels(hosts="shop.test", **more):
    return {f"swarm-agent.http.{k}": v for k, v in {"hosts": hosts, "port": "80", **more}.items()}


def routed(name, *args, **more):
    return {**service(name=name), "Labels": labels(*args, **more)}


async def update(home, name, spec, query=""):
    version = (await home.get(f"/services/{name}"))["Version"]["Index"]
    return await home.ask("POST", f"/services/{name}/update?version={version}{query}", spec)


async def label_node(home, value):
    node = await home.get(f"/nodes/{NODE_ID}")
    spec = {**node["Spec"], "Labels": {"swarm-agent.proxy": value}}
    return await home.ask("POST", f"/nodes/{NODE_ID}/update?version={node['Version']['Index']}", spec)


def test_labels_are_normalised():
    given = labels("Shop.test, xn--bcher-kva.test,shop.test", path="/api/v1.2/", hold="2s")
    assert options(given).http == HttpRoute(("shop.test", "xn--bcher-kva.test"), 80, "/api/v1.2", 2 * 10**9)
    assert options(labels(path="/")).http.path == ""


@pytest.mark.parametrize(
    ("key", "value"),
    [
        *(("hosts", v) for v in ("", " , ", "a b", "a;b", "a\nb", "a.*.test", "a.test:80", "a..b", "-a")),
        *(
            ("hosts", v)
            for v in ("10.0.0.1", "https://a", "a.test..", "\u2603.test", "a" * 64, "a." * 127 + "a")
        ),
        *(("hosts", v) for v in (".", "10.0.0.1.")),
        ("hosts", ",".join(f"h{n}.test" for n in range(33))),
        *(("path", v) for v in ("", "api", "/a b", "/a;b", "/a\n", "//", "/a//b", "/..", "/a/./b", "/%2f")),
        ("path", "/" + "a" * 200),
        *(("port", v) for v in ("", "0", "65536", "http", "80\n", "\u0668")),
        *(("hold", v) for v in ("11m", "-1s", "soon")),
        *(("certificate", v) for v in ("", "own", "secret:")),
    ],
)
def test_invalid_value_is_rejected(key, value):
    with pytest.raises(InvalidSpec, match=f"label swarm-agent.http.{key}: "):
        options(labels(**{key: value}))


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"Labels": {"swarm-agent.http.hosts": "a.test"}}, "http.port is required"),
        ({"Labels": {"swarm-agent.http.hold": "1s"}}, "http.hosts is required"),
        ({"Mode": {"ReplicatedJob": {}}}, "no effect on a replicated-job"),
        (
            {"TaskTemplate": {"ContainerSpec": {"Image": "a"}, "Networks": [{"Target": "host"}]}},
            "network host",
        ),
    ],
)
def test_route_that_cannot_work_is_rejected(tmp_path, change, error):
    async def story(home):
        assert error in (await home.refusal("POST", "/services/create", routed("web") | change))[1]

    play(tmp_path, story)


def test_trailing_dots_and_empty_items_are_ignored(tmp_path):
    async def story(home):
        spec = routed("web", "a.test., ,e.test,,e.test,")
        assert options(spec["Labels"]).http.hosts == ("a.test", "e.test")
        assert (await home.ask("POST", "/services/create", spec))[0] == 201
        assert "already in use" in (await home.refusal("POST", "/services/create", routed("b", "a.test")))[1]

    play(tmp_path, story)


def test_create_update_and_rollback_cannot_take_a_route(tmp_path):
    async def story(home):
        taken = "route shop.test is already in use by service"
        assert (await home.ask("POST", "/services/create", routed("web")))[0] == 201
        assert taken in (await home.refusal("POST", "/services/create", routed("b", "b.test,SHOP.test")))[1]
        assert (await home.ask("POST", "/services/create", routed("api", path="/api")))[0] == 201
        assert taken in (await update(home, "api", routed("api")))[1]["message"]
        assert (await update(home, "web", routed("web", "new.test")))[0] == 200
        assert (await update(home, "api", routed("api")))[0] == 200
        assert taken in (await update(home, "web", routed("web"), "&rollback=previous"))[1]["message"]

    play(tmp_path, story)


def test_services_of_one_host_name_agree_on_its_certificate(tmp_path):
    async def story(home):
        await home.ask("POST", "/services/create", routed("web", certificate="private"))
        other = routed("api", path="/api", certificate="secret:own")
        assert "has the value private" in (await home.refusal("POST", "/services/create", other))[1]
        assert (await home.ask("POST", "/services/create", routed("api", path="/api")))[0] == 201

    play(tmp_path, story)


def test_stack_swaps_routes_but_does_not_share_one(shop):  # noqa: F811
    def write(s, **hosts):
        services = (
            f"  {name}: {{image: 'web:1', deploy: {{labels: {labels(host)}}}}}\n"
            for name, host in hosts.items()
        )
        s.write("compose.yaml", "services:\n" + "".join(services))

    async def story(s):
        for a, b in (("a.test", "b.test"), ("b.test", "a.test")):
            write(s, a=a, b=b)
            await s.deploy()
            assert [one.spec.name for one in s.home.backend.store.services.by("http-host", a)] == ["shop_a"]
        for hosts in ({"a": "a.test", "b": "a.test"}, {"c": "a.test"}):
            write(s, **hosts)
            assert "route a.test is already in use" in "".join(await s.deploy())

    shop(story)


def test_store_rejects_a_concurrent_claim_and_routes_beyond_the_limit():
    def row(name, host):
        return Service(id=name, spec=ServiceSpec(name=name, labels=labels(host)))

    def apply(*rows):
        entry = StoreEntry(1, tuple(Group(one.id, (Put(one, 0),)) for one in rows))
        return list(store.apply(store.index + 1, 1, encode_entry(entry)).accepted)

    store = Store()
    assert apply(row("a", "a.test"), row("b", "a.test")) == [True, False]
    assert apply(*(row(f"s{n}", f"h{n}.test") for n in range(MAX_ROUTES))) == [True] * 999 + [False]
    with pytest.raises(InvalidSpec, match="at most 1000 routes"):
        http_admission.check_service(store, row("c", "c.test"))
    http_admission.check_service(store, row("a", "c.test"))


def test_only_the_port_replaces_tasks(tmp_path):
    async def story(home):
        def get_service():
            return next(home.backend.store.services.all())

        await home.ask("POST", "/services/create", routed("web"))
        first = get_service().revision_id
        await update(home, "web", routed("web", "new.test", hold="5s", path="/x"))
        assert get_service().revision_id == first
        await update(home, "web", routed("web", port="81"))
        assert home.backend.store.revisions.get(get_service().revision_id).http_port == 81
        home.backend.put(replace(get_service(), update_status=UpdateStatus(state="updating", message="")))
        await update(home, "web", routed("web", port="81") | {"Mode": {"Replicated": {"Replicas": 2}}})
        assert get_service().previous_revision_id == first
        assert options(get_service().previous_spec.labels).http.port == 80

    play(tmp_path, story)


def test_proxy_hosts_and_ingress_ports_exclude_each_other(tmp_path):
    async def story(home):
        assert (await home.ask("POST", "/services/create", service(port(443))))[0] == 201
        assert "'web' publishes port 443/tcp" in (await label_node(home, "true"))[1]["message"]
        assert (await label_node(home, "yes"))[0] == 400
        assert (await update(home, "web", service(port(443, "host"))))[0] == 200
        assert (await label_node(home, "true"))[0] == 200
        _, error = await home.refusal("POST", "/services/create", service(port(80), name="b"))
        assert "port 80/tcp is used by the reverse proxy on node host1" in error

    play(tmp_path, story)


def test_warnings_name_a_missing_proxy_and_plain_text(tmp_path):
    async def story(home):
        async def create(name):
            spec = routed(name, f"{name}.test")
            spec["TaskTemplate"]["Networks"] = [{"Target": "safe"}]
            return " ".join((await home.ask("POST", "/services/create", spec))[1]["Warnings"] or ())

        home.backend.put(replace(home.backend.store.cluster, encrypted=False))
        network = {"Name": "safe", "Driver": "overlay", "Options": {"encrypted": ""}}
        assert (await home.ask("POST", "/networks/create", network))[0] == 201
        assert "no node serves the route of a" in await create("a")
        await label_node(home, "true")
        assert (await create("b")).startswith("requests from the reverse proxy reach b in plain text")
        cluster = home.backend.store.cluster
        spec = replace(cluster.spec, labels={"swarm-agent.encrypted": "true"})
        home.backend.put(replace(cluster, spec=spec))
        assert "plain text" not in await create("c")

    play(tmp_path, story)
