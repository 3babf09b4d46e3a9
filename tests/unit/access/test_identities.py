"""Declaring, issuing and revoking, through the API, swarmctl and the module."""

import asyncio
import base64
import json
import os
import pwd
import re
import ssl
import zipfile
from types import SimpleNamespace
from unittest import mock

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa

from swarm_agent import cli
from swarm_agent.access.api.listeners import ClientAuthority, SshSockets
from swarm_agent.access.identities import keys
from swarm_agent.access.identities.authentication import get_trust
from swarm_agent.access.policy.admission import describe_violations
from swarm_agent.authorization import guard
from swarm_agent.core.api.access import TcpAccess
from swarm_agent.core.api.leader.execute import serve
from swarm_agent.core.api.router import Api
from swarm_agent.core.http.server import HttpServer
from swarm_agent.core.manager.audit import AuditLog
from swarm_agent.core.objects import commands
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity
from swarm_agent.core.rpc.messages import Order
from tests.lib.ansible_modules import run_module
from tests.unit.access.identity_bed import FOREIGN, Clients, build_service, plant_markers
from tests.unit.core.api import test_access as tls
from tests.unit.core.api.backend_double import play, replace

PATH = "/swarm-agent/identities"
VIEWER = {"Role": "viewer", "Stacks": ["shop"], "Expires": "2090-01-01"}


def format_key(key):
    return key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()


def make_ssh_key():
    return format_key(ed25519.Ed25519PrivateKey.generate().public_key())


async def swarmctl(home, *words):
    await asyncio.to_thread(cli.main, ["--socket", home.path, "identity", *map(str, words)])


def test_fingerprint_is_that_of_ssh_keygen():
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINSwhiDmbw3xCmTZ9KuimO7A5kl4M9YFXxe5I7HvyMDR"
    assert (
        keys.parse_ssh_key(f"{key} a comment\n").fingerprint
        == "SHA256:1B6Hu9TnEBCSgZOy64Bk4SFIAwanXHqP70YnQiMafdM"
    )


def test_another_encoding_does_not_revive_an_rsa_key():
    text = format_key(rsa.generate_private_key(65537, 2048).public_key())
    blob = base64.b64decode(text.split()[1]).replace(b"\0\0\0\3\1\0\1", b"\0\0\0\4\0\1\0\1", 1)
    assert keys.parse_ssh_key(f"ssh-rsa {base64.b64encode(blob).decode()}") == keys.parse_ssh_key(text)


@pytest.mark.parametrize(
    "line",
    [
        'command="sh" {}',
        "{}\n{}",
        "ssh-ed25519 AAAA",
        "ssh-rsa {blob}",
        "-----BEGIN OPENSSH PRIVATE KEY-----",
        "",
    ],
)
def test_invalid_ssh_key_is_rejected(line):
    key = make_ssh_key()
    with pytest.raises(UserError):
        keys.parse_ssh_key(line.format(key, key, blob=key.split()[1]))


def test_invalid_identity_is_rejected(tmp_path):
    async def story(home):
        key = make_ssh_key()
        await home.ask("POST", f"{PATH}/first", {**VIEWER, "SSHKeys": [key]})
        for name, changes, cause in (
            ("A%20b", {}, "is not the name of an identity"),
            ("a", {"Expires": None}, "needs a role and an expiry"),
            ("a", {"Expires": "never"}, "is not a date"),
            ("a", {"Expires": "9999-01-01"}, "is not a date up to the year"),
            ("a", {"Role": "root"}, "Role"),
            ("a", {"Role": "admin"}, "cannot be limited to stacks"),
            ("a", {"Stacks": []}, "needs between 1 and"),
            ("a", {"Stacks": ["shop*"]}, "patterns are not supported"),
            ("a", {"Role": "deployer", "Stacks": ["*"]}, "only for viewers"),
            ("a", {"Role": "deployer", "Stacks": ["shop_eu"]}, "underscore"),
            ("a", {"SSHKeys": [key]}, "already belongs to identity first"),
            ("a", {"Stack": "shop"}, "unknown field"),
        ):
            assert cause in (await home.refusal("POST", f"{PATH}/{name}", VIEWER | changes))[1]
        assert [one["Name"] for one in await home.get(PATH)] == ["first"]

    play(tmp_path, story)


def test_inventory_does_not_revive_a_revoked_key(tmp_path, capsys):
    async def story(home):
        home.engine.answers["/info"] = lambda call: call.whole(b"{}")
        old, new = make_ssh_key(), make_ssh_key()

        async def declare(*ssh_keys, check=False, **more):
            entry = {"role": "viewer", "stacks": ["shop"], "expires": "2090-01-01", "ssh_keys": ssh_keys}
            options = {"identities": {"support": entry | more}, "check": check}
            return await asyncio.to_thread(run_module, capsys, home.path, "swarm_identity", **options)

        async def count_keys():
            return [len(one["Keys"]) for one in await home.get(PATH)]

        assert ((await declare(old, check=True))["changed"], await count_keys()) == (True, [])
        assert [(await declare(old))["changed"] for _ in range(2)] == [True, False]
        await swarmctl(home, "revoke", "support")
        result = await declare(old)
        assert (result["changed"], await count_keys()) == (False, [0])
        assert "stays revoked" in result["warnings"][0]
        assert ((await declare(old, new))["changed"], await count_keys()) == (True, [1])
        assert ((await declare(state="absent"))["changed"], await count_keys()) == (True, [])
        await declare(old, new)
        assert await count_keys() == [0]
        assert "ssh_key" in (await declare(ssh_key=old))["msg"]
        await swarmctl(home, "set", "other", "--role", "admin", "--expires", "1d")
        assert "keep their access: other" in (await declare())["warnings"][0]

    play(tmp_path, story)


@pytest.mark.parametrize("operator_files", [False, True])
def test_certificate_works_until_it_is_revoked(tmp_path, operator_files):
    async def story(home):
        if operator_files:
            tls.files(tmp_path / "tls")
        server = HttpServer(Api(home.backend).handle)
        access = TcpAccess(server, tmp_path / "tls", ClientAuthority(home.backend))
        port = access.start("127.0.0.1:0")
        home.backend.describe_tls_port = access.describe

        async def issue(name):
            await swarmctl(home, "issue", "support", "-o", tmp_path / f"{name}.zip", "--address", "swarm")
            assert (tmp_path / f"{name}.zip").stat().st_mode & 0o777 == 0o600
            with zipfile.ZipFile(tmp_path / f"{name}.zip") as archive:
                archive.extractall(tmp_path / name)
                assert (
                    json.loads(archive.read("meta.json"))["Endpoints"]["docker"]["Host"]
                    == f"tcp://swarm:{port}"
                )
            folder = tmp_path / name / "tls/docker"
            context = ssl.create_default_context(cafile=folder / "ca.pem")
            context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
            return context

        async def list_statuses(context):
            return [await tls.status_of(port, context, "GET", path) for path in ("/services", "/swarm")]

        try:
            await home.ask("POST", f"{PATH}/support", VIEWER)
            first, second = await issue("first"), await issue("second")
            assert await list_statuses(first) == [200, 403]
            fingerprint = (await home.get(PATH))[0]["Keys"][0]["Fingerprint"]
            await swarmctl(home, "revoke", "support", "--key", fingerprint)
            assert (await list_statuses(first), await list_statuses(second)) == ([403, 403], [200, 403])
            with pytest.raises(SystemExit):  # it must not overwrite a key
                await issue("second")
            if operator_files:
                assert await list_statuses(tls.context_of(tmp_path / "tls", "a client")) == [200, 200]
                tls.pair("support", tls.PEOPLE, keys.MARKER).save(tmp_path / "key", tmp_path / "cert")
                marked = ssl.create_default_context(cafile=tmp_path / "tls/ca.pem")
                marked.load_cert_chain(tmp_path / "cert", tmp_path / "key")
                assert await list_statuses(marked) == [403, 403]
                with pytest.raises(SystemExit):
                    await swarmctl(home, "issue", "support", "-o", tmp_path / "x", "--address", "unlisted")
                assert not (tmp_path / "x").exists()
            await swarmctl(home, "rm", "support")
            assert not get_trust(home.backend.store).ca_key
            assert await list_statuses(second) == [0, 0]
        finally:
            await access.stop()
            await server.stop()

    play(tmp_path, story)


def test_each_ssh_key_gets_its_own_socket(tmp_path, monkeypatch):
    async def story(home):
        monkeypatch.chdir(tmp_path)
        folder = type(tmp_path)("ssh")  # relative, as the path of a socket is limited
        server = HttpServer(Api(home.backend).handle)
        sockets = SshSockets(home.backend, server, folder, pwd.getpwuid(os.getuid()).pw_name)
        ssh_keys = {"one": make_ssh_key(), "two": make_ssh_key()}
        for name, key in ssh_keys.items():
            await home.ask("POST", f"{PATH}/{name}", {**VIEWER, "SSHKeys": [f'{key} "quoted" comment']})
        sockets.sync()
        lines = (folder / "authorized_keys").read_text().splitlines()
        for (name, key), line in zip(ssh_keys.items(), lines, strict=True):
            form = r'restrict,command="exec docker --host unix://(\S+) system dial-stdio" (\S+ \S+) \w+'
            path, listed = re.fullmatch(form, line).groups()
            reader, writer = await asyncio.open_unix_connection(path)
            writer.write(f"GET {PATH} HTTP/1.0\r\n\r\n".encode())
            (own,) = json.loads((await reader.read()).partition(b"\r\n\r\n")[2])
            writer.close()
            assert (own["Name"], listed) == (name, key)
        await swarmctl(home, "revoke", "one")
        sockets.sync()
        assert (folder / "authorized_keys").read_text().splitlines() == lines[1:]
        home.backend.is_manager = False
        sockets.sync()
        assert [(path.name, path.read_text()) for path in folder.iterdir()] == [("authorized_keys", "")]
        await sockets.stop()

    play(tmp_path, story)


CHANGES = {
    "revoked": ("/revoke", {}),
    "expired": ("", {"Expires": "2020-01-01"}),
    "role": ("", {"Role": "deployer", "Stacks": ["shop"]}),
    "stacks": ("", {"Role": "viewer", "Stacks": ["other"]}),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("name", ["viewer", "admin"])
def test_change_closes_streams_and_hijacked_connections(tmp_path, monkeypatch, name, change):
    async def attach(call):
        await call.say(b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
        await call.reader.read()
        call.writer.close()

    async def story(home):
        monkeypatch.setattr(guard, "CHECK_S", 0.01)
        home.engine.answers["/containers/c/attach"] = attach
        clients = Clients(home.backend)
        request = ("GET", "/events")
        if name == "admin":
            request = ("POST", "/containers/c/attach", None, "Connection: Upgrade\r\nUpgrade: tcp\r\n")
        async with clients.open(name, *request) as reader, clients.open("auditor", "GET", "/events") as other:
            for stream in (reader, other):
                assert b" 403 " not in await stream.readuntil(b"\r\n\r\n")
            suffix, body = CHANGES[change]
            assert (await home.ask("POST", f"{PATH}/{name}{suffix}", body))[0] == 200
            assert await reader.read() == b""
            await home.ask("POST", "/networks/create", {"Name": "later", "Driver": "overlay"})
            await other.readuntil(b"later")

    play(tmp_path, story)


def test_refusal_with_several_reasons_is_logged_on_one_line(caplog):
    request = SimpleNamespace(
        method="POST", path="/x", client="ci", credential=SimpleNamespace(fingerprint="f")
    )
    with caplog.at_level("INFO"), mock.patch.object(guard, "is_managing", return_value=False):
        asyncio.run(guard.RefusalLog(None).record(request, describe_violations("refused", ["one", "two"])))
    assert caplog.messages == ["ci: refused POST /x: refused: one; two"]


def test_audit_log_names_the_identity_and_has_its_refusals(tmp_path):
    async def story(home):
        audit, clients = AuditLog(home.backend.store, tmp_path), Clients(home.backend)
        await clients.call("admin", "POST", f"{PATH}/viewer/revoke", {})
        _, refusal = await clients.call("deployer", "GET", "/swarm?token=secret")
        assert "needs the role admin; identity deployer is a deployer of shop" in refusal
        for _ in range(guard.MAX_PER_WINDOW + 5):
            await clients.call("viewer", "GET", "/services")
        change, refused, *revoked = audit.entries
        assert (change.by, change.changes[0].id) == ("identity admin on host1", "viewer")
        assert refused.by == "identity deployer on host1"
        assert refused.did.startswith("refused GET /swarm: this request needs the role admin")
        assert len(revoked) == guard.MAX_PER_WINDOW
        assert "was revoked on" in revoked[0].did

    play(tmp_path, story)


def test_deployer_cannot_replace_a_foreign_service(tmp_path):
    async def story(home):
        await plant_markers(home, tmp_path)
        clients, services = Clients(home.backend), home.backend.store.services
        (own,), (foreign,) = (services.by("name", f"{stack}_web".lower()) for stack in ("shop", FOREIGN))
        spec = {**build_service("shop", "value"), "Name": "shop_new"}
        spec["Labels"].pop("swarm-agent.pre-start")
        spec["TaskTemplate"] = {
            "ContainerSpec": {"Image": "shop/web:1"},
            "Networks": [{"Target": "shop_net"}],
        }
        for path, body in (("/services/create", spec), ("/swarm-agent/stacks/shop/deploy", {"Spec": {}})):
            assert (await clients.call("deployer", "POST", f"{path}?replace={foreign.id}", body))[0] == 404
        status, answer = await clients.call("deployer", "POST", f"/services/create?replace={own.id}", spec)
        assert status == 201, answer
        assert (services.get(own.id), services.get(foreign.id) is None) == (None, False)

    play(tmp_path, story)


def test_leader_checks_the_identity_again(tmp_path):
    """The manager that forwards a command may not know of a change yet."""

    async def story(home):
        await plant_markers(home, tmp_path)
        Clients(home.backend)

        async def send(name, command):
            return (await serve(home.backend, Order(command, name, ClientCredential(name, name)))).status

        assert await send("viewer", commands.ExplainService("shop_web")) == 200
        for name in ("viewer", "auditor"):
            assert await send(name, commands.RemoveService("shop_web")) == 403
        for command in (commands.Examine(), commands.Note("x"), commands.RemoveIdentity("admin")):
            assert await send("deployer", command) == 403
        home.backend.put(replace(home.backend.store.tables[Identity].get("admin"), keys=()))
        assert await send("admin", commands.RemoveService("shop_web")) == 403

    play(tmp_path, story)
