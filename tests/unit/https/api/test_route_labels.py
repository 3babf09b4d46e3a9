"""Further routes, redirects and restrictions: from labels and secrets to what proxy hosts receive."""

import base64

import pytest

from swarm_agent.cli.https.routes import _format_rows
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.htpasswd import parse_users
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.specs import ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Revision, Service
from swarm_agent.core.store import uniqueness
from swarm_agent.https.control.proxy_part import select_listener
from swarm_agent.https.proxy.password_hashes import verify_password
from tests.unit.core.api.backend_double import play
from tests.unit.https.api.test_http_routes import label_node, labels, routed, update
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401 - a fixture

HASH = b"$apr1$97wdr2x1$L7MUdNz9iN.IPtzN/6JrM1"  # openssl passwd -apr1 right
API = {"api.hosts": "api.test", "api.port": "81"}


def encode(data):
    return base64.b64encode(data).decode()


def test_international_names_are_converted():
    hosts = options(labels("Bücher.test, *.faß.de, xn--bcher-kva.test")).http.hosts
    assert hosts == ("xn--bcher-kva.test", "*.xn--fa-hia.de")


@pytest.mark.parametrize(
    ("given", "error"),
    [
        ({"api.auth": "secret:a"}, "http.api.hosts is required"),
        ({"api.hosts": "a.test"}, "http.api.port is required"),
        ({**API, "api.alow": "::1"}, "did you mean swarm-agent.http.api.allow"),
        ({".allow": "::1"}, "no such option"),
        ({"a b.hosts": "a.test", "a b.port": "1"}, "the name of a route"),
        ({**API, "api.redirect-from": "shop.test"}, "another route of this service already serves shop.test"),
        ({f"r{n}.{k}": v for n in range(16) for k, v in (("hosts", f"h{n}"), ("port", "1"))}, "16 routes"),
        ({"redirect-from": "shop.test"}, "both served and redirected"),
        ({"hosts": "*.a.test", "redirect-from": "a.test"}, "not a wildcard"),
        ({"hosts": "*.a.test", "certificate": "acme"}, "swarm_acme_dns_names"),
        ({"hosts": "*.test"}, "browsers reject a certificate"),
        ({"hosts": "*"}, "not a host name"),
        ({"strip-path": "true"}, "no path prefix to strip"),
        ({"allow": " , "}, "name 1 to 256"),
        ({"allow": "10.0.0.1/8"}, "write 10.0.0.0/8 or 10.0.0.1"),
        ({"allow": "fe80::1%a"}, "not an address"),
        ({"auth": "ann:hunter2"}, "write secret:NAME"),
    ],
)
def test_invalid_route_is_rejected(given, error):
    with pytest.raises(InvalidSpec, match=error) as caught:
        options(labels(**given))
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "line",
    [
        b"hunter2",
        b"bob:hunter2",
        b":" + HASH,
        b"ann:" + HASH,
        b"bob:" + HASH[:-1],
        b"bob:$2y$15$" + b"a" * 53,
    ],
)
def test_damaged_password_file_is_rejected_with_its_line(line):
    good = b"\xef\xbb\xbf# staff\r\nann:" + HASH + b":Ann\r\n\r\n"
    assert verify_password(b"right", parse_users(good)[b"ann"])
    with pytest.raises(ValueError, match=r"^line 4 ") as caught:
        parse_users(good + line)
    assert "hunter2" not in str(caught.value)


def test_password_file_of_a_route_stays_valid(tmp_path):
    async def story(home):
        for name, data in (("good", b"ann:" + HASH), ("bad", b"\nann")):
            await home.ask("POST", "/secrets/create", {"Name": name, "Data": encode(data)})
        for name, error in (("none", "there is no secret none"), ("bad", "line 2"), ("good", "")):
            spec = routed("web", **API, **{"api.auth": f"secret:{name}"})
            status, body = await home.ask("POST", "/services/create", spec)
            assert error in body["message"] if error else status == 201
        assert "in use" in (await home.refusal("DELETE", "/secrets/good"))[1]
        assert (
            "line 1"
            in (await home.refusal("POST", "/swarm-agent/secrets/good/versions", {"Data": encode(b"x")}))[1]
        )

    play(tmp_path, story)


def test_stack_brings_its_password_file(shop):  # noqa: F811
    async def story(s):
        web = f"{{image: 'web:1', deploy: {{labels: {labels(auth='secret:users')}}}}}"
        s.write("compose.yaml", f"services:\n  web: {web}\nsecrets:\n  users: {{file: users}}\n")
        for content in ("ann", f"ann:{HASH.decode()}", "ann"):
            s.write("users", content)
            assert ("line 1 does not" in "".join(await s.deploy())) == (content == "ann")
        assert [secret.number for secret in s.home.backend.store.secrets.all()] == [1]

    shop(story)


def test_every_route_is_claimed_counted_and_listed(tmp_path, monkeypatch):
    async def story(home):
        more = {
            "redirect-from": "www.test",
            "api.certificate": "secret:tls",
            "api.allow": "::1",
            "api.protocol": "h2c",
        }
        await home.ask("POST", "/services/create", routed("web", **API, **more))
        for host, error in (("api.test", "in use"), ("www.test", "in use"), ("free.test", "at most")):
            assert error in (await home.refusal("POST", "/services/create", routed("b", host)))[1]
        assert [row[:4] for one in await home.get("/swarm-agent/routes") for row in _format_rows(one)] == [
            ("shop.test", "web:80", "0", "pending (private)"),
            ("www.test", "redirect to shop.test", "", "pending (private)"),
            ("api.test", "web:81 (h2c, allow list)", "0", "pending (secret)"),
        ]

    monkeypatch.setattr(uniqueness, "MAX_ROUTES", 2)
    play(tmp_path, story)


def test_untrusted_wildcard_is_reported(tmp_path):
    async def story(home):
        await label_node(home, "true")
        warnings = " ".join(
            (await home.ask("POST", "/services/create", routed("web", "*.a.org")))[1]["Warnings"]
        )
        assert "*.a.org gets a certificate from the private CA" in warnings

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("given", "url"),
    [
        ({}, None),
        ({"hosts": "shop.test, www.test"}, "www.test/admin"),
        ({"hosts": "shop.test, *.a.test"}, "*.a.test/admin"),
        ({"hosts": "shop.test, www.test", "allow": "::1"}, None),
        ({"hosts": "shop.test, www.test", "admin.path": "/", "admin.hosts": "ops.test"}, None),
        ({"redirect-from": "www.test"}, None),
        (API, None),
        ({**API, "api.port": "80", "api.path": "/v1"}, None),
        ({**API, "api.port": "80", "api.path": "/v1", "api.strip-path": "true"}, "api.test/v1/admin"),
    ],
)
def test_open_route_to_a_restricted_path_is_reported(tmp_path, given, url):
    async def story(home):
        admin = {"admin.hosts": "shop.test", "admin.port": "80", "admin.path": "/admin", "admin.allow": "::1"}
        _, created = await home.ask("POST", "/services/create", routed("web", **admin | given))
        found = [one.split()[4] for one in created["Warnings"] if "is restricted, but" in one]
        assert found == ([f"https://{url}"] if url else [])

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("given", "warning"),
    [
        ({}, "set swarm-agent.http.sticky to"),
        ({"sticky": "true", **API}, "set swarm-agent.http.api.sticky to"),
        ({"sticky": "true"}, ""),
        ({"sticky": "false"}, ""),
    ],
)
def test_route_that_will_not_be_sticky_is_reported(tmp_path, given, warning):
    async def story(home):
        await label_node(home, "true")
        spec = routed("web", **given)
        spec["Labels"]["swarm-agent.balance"] = "source"
        _, created = await home.ask("POST", "/services/create", spec)
        found = [one for one in created.get("Warnings") or () if "sticky" in one]
        assert [warning in one for one in found] == ([True] if warning else [])
        assert (await home.get("/swarm-agent/routes"))[0]["Sticky"] == (given.get("sticky") == "true")

    play(tmp_path, story)


def test_only_a_new_port_or_protocol_replaces_tasks(tmp_path):
    async def story(home):
        await home.ask("POST", "/services/create", routed("web"))
        seen = []
        for given in ({}, {**API, "api.port": "80", "allow": "::1"}, API, {"protocol": "h2c"}):
            assert (await update(home, "web", routed("web", **given)))[0] == 200
            seen.append(next(home.backend.store.services.all()).revision_id)
        assert [seen.index(one) for one in seen] == [0, 0, 2, 3]

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("given", "ports"),
    [
        ({**API, "port": "90", "api.port": "91"}, [80, 81]),
        ({"new.hosts": "new.test", "new.port": "91"}, [80, None]),
        ({**API, "port": "90", "api.port": "80", "api.allow": "::1"}, [None, 80]),
    ],
)
def test_old_tasks_keep_their_port_unless_it_is_now_restricted(given, ports):
    old = Revision(
        id="r", service_id="s", template=TaskTemplate(), http_listeners=((80, "http"), (81, "http"))
    )
    spec, before = ServiceSpec(labels=labels(**given)), ServiceSpec(labels=labels(**API))
    service = Service(id="s", spec=spec, previous_spec=before)
    found = [select_listener(service, route, old) for route in options(spec.labels).routes]
    assert [one and one[0] for one in found] == ports


def test_label_of_a_named_route_is_reported_only_where_it_has_no_effect(tmp_path):
    async def story(home):
        spec = routed("web", **API, **{"api.protocol": "h2c", "api.certificate": "private"})
        spec["TaskTemplate"]["ContainerSpec"]["Labels"] = {"swarm-agent.http.api.auth": "secret:a"}
        _, created = await home.ask("POST", "/services/create", spec)
        (found,) = (one for one in created["Warnings"] if "has no effect" in one)
        assert "containers of service web; set swarm-agent.http.api.auth on the service" in found

    play(tmp_path, story)
