"""What a policy's ``allow`` opens to a deployer, and what stays closed."""

import asyncio
import json
import socket
from argparse import Namespace

import pytest

from swarm_agent.authorization import guard
from swarm_agent.cli import secrets
from swarm_agent.cli.client import Failed, make_failure
from swarm_agent.core.api.native import task_forward
from swarm_agent.core.http.multiplexing import HEAD, PROTOCOL, StreamFrame
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import ContainerStatus
from swarm_agent.core.store.policies import GUARD_PLUGIN
from tests.unit.access.identity_bed import Clients
from tests.unit.core.api.backend_double import NODE_ID, play, replace
from tests.unit.core.api.test_task_exec import CONTAINER, EXEC_ID, allow

BACKUP = "swarm-agent.volume.backup."
COMMAND = {"Cmd": ["migrate", "hush"]}


async def post(home, path, body):
    status, response = await home.ask("POST", path, body)
    assert status < 300, response
    return response


async def permit(home, *permissions):
    policy = {"images": ["web"], "backup_targets": ["far"], "allow": permissions}
    await post(home, "/swarm-agent/policies", {"Policies": {"shop": policy, "blog": policy}})


async def deploy(home):
    backend, store = home.backend, home.backend.store
    await post(home, "/secrets/create", {"Name": "password", "Data": "eA=="})
    target = {
        "swarm-agent.backup-target.far.repository": "/r",
        "swarm-agent.backup-target.far.secret": "password",
    }
    node = store.nodes.get(NODE_ID)
    about = replace(node.description, volumes=("blog_data", "shop_data"), volume_tools=("restic",))
    about = replace(about, plugins=(*about.plugins, GUARD_PLUGIN))
    backend.put(
        replace(store.cluster, spec=replace(store.cluster.spec, labels=target)),
        replace(node, description=about),
    )
    for stack in ("shop", "blog"):
        labels = {STACK_LABEL: stack, f"{BACKUP}target": "far", f"{BACKUP}consistency": "stop"}
        container = {
            "Image": "web:1",
            "Mounts": [{"Type": "volume", "Source": f"{stack}_data", "Target": "/d"}],
        }
        template = {"ContainerSpec": container, "Networks": [{"Target": "none"}]}
        await post(
            home, "/services/create", {"Name": f"{stack}_db", "Labels": labels, "TaskTemplate": template}
        )
    backend.settle()
    await permit(home)
    return Clients(backend)


def test_deployer_stops_only_its_own_services(tmp_path):
    async def story(home):
        clients = await deploy(home)

        async def stop(name, **body):
            target = "/swarm-agent/services/control"
            return await clients.call(name, "POST", target, {"Action": "stop", **body})

        def list_stopped():
            return [one.spec.name for one in home.backend.store.services.all() if one.stopped_at]

        assert (await stop("viewer", Stack="shop"))[0] == 403
        assert (await stop("deployer", Stack="blog"))[0] == 403
        assert (await stop("deployer", Services=["shop_db", "blog_db"]))[0] == 404
        status, text = await stop("deployer", Services=["blog"])
        assert (status, "stack" in text, list_stopped()) == (404, False, [])
        assert (await stop("deployer", Stack="shop"))[0] == 200
        assert list_stopped() == ["shop_db"]

    play(tmp_path, story)


@pytest.mark.parametrize("kind", ["secret", "config"])
def test_deployer_creates_only_its_own_contents_with_swarmctl(tmp_path, monkeypatch, capsys, kind):
    (tmp_path / "file").write_text("content")

    async def story(home):
        clients, loop = await deploy(home), asyncio.get_running_loop()

        def call(_path, *request):
            status, text = asyncio.run_coroutine_threadsafe(clients.call("deployer", *request), loop).result()
            if status >= 300:
                raise make_failure(status, text.encode())
            return json.loads(text)

        async def create(name):
            arguments = Namespace(kind=kind, name=name, file=str(tmp_path / "file"), create=True)
            await asyncio.to_thread(secrets.set_version, "", arguments)
            return capsys.readouterr().out

        monkeypatch.setattr(secrets, "call", call)
        assert [await create("shop_x"), await create("shop_x")] == [
            "shop_x: created\n",
            "shop_x: version 2\n",
        ]
        for name in ("blog_x", "x"):
            with pytest.raises(Failed, match="can change only the stack shop"):
                await create(name)

    play(tmp_path, story)


def test_run_needs_the_permission_and_is_audited(tmp_path):
    async def story(home):
        clients, path = await deploy(home), "/swarm-agent/services/shop_db/runs"
        await permit(home, "exec", "backup")
        status, text = await clients.call("deployer", "POST", path, COMMAND)
        assert (status, "lists run under allow" in text) == (403, True)
        await permit(home, "run")
        assert (await clients.call("viewer", "POST", path, COMMAND))[0] == 403
        assert (await clients.call("deployer", "POST", path.replace("shop", "blog"), COMMAND))[0] == 404
        status, text = await clients.call("deployer", "POST", path, COMMAND)
        assert status == 201, text
        assert home.backend.store.did == "ran migrate in a one-off task of service shop_db"
        assert "identity deployer" in home.backend.store.by
        assert "hush" not in (await clients.call("viewer", "GET", "/services"))[1]
        own, admins = json.loads(text)["ID"], (await post(home, path, COMMAND))["ID"]
        for verb in ("attach", "start", "renew", "resize"):
            assert (await clients.call("deployer", "POST", f"/swarm-agent/runs/{admins}/{verb}"))[0] == 404
        assert (await clients.call("deployer", "POST", f"/swarm-agent/runs/{own}/start"))[0] == 200
        await permit(home)
        assert (await clients.call("deployer", "POST", f"/swarm-agent/runs/{own}/renew"))[0] == 403
        assert (await clients.call("deployer", "DELETE", f"/services/{own}"))[0] == 200

    play(tmp_path, story)


def test_exec_reaches_only_own_containers_without_privileges(tmp_path):
    async def story(home):
        clients = await deploy(home)
        tasks = {task.service_name: task for task in home.backend.store.tasks.all()}
        own = tasks["shop_db"]
        home.backend.put(
            replace(own, status=replace(own.status, container=ContainerStatus(container_id=CONTAINER)))
        )
        home.engine.answers[f"/containers/{CONTAINER}/exec"] = lambda call: call.whole(b"{}", "201 Created")
        home.engine.answers[f"/exec/{EXEC_ID}/start"] = lambda call: call.whole(b"")

        async def send(body=COMMAND, task=own, suffix=""):
            return (
                await clients.call("deployer", "POST", f"/swarm-agent/tasks/{task.id}/exec{suffix}", body)
            )[0]

        async def forward(task):
            return (await clients.call("deployer", "POST", f"/swarm-agent/tasks/{task.id}/forward?port=80"))[
                0
            ]

        await permit(home, "exec")
        assert await send() == await forward(own) == 403
        allow(home)
        assert await send() == 201
        assert home.backend.store.did.startswith("ran migrate in task shop_db.1")
        assert await send(task=tasks["blog_db"]) == 404
        assert [await forward(own), await forward(tasks["blog_db"])] == [204, 404]
        assert [await send({**COMMAND, key: True}) for key in ("Privileged", "privileged")] == [403, 403]
        for container, status in ((CONTAINER, 200), ("another", 404)):
            body = json.dumps({"ContainerID": container}).encode()
            home.engine.answers[f"/exec/{EXEC_ID}/json"] = lambda call, body=body: call.whole(body)
            assert await send({}, suffix=f"/{EXEC_ID}/start") == status
        await permit(home, "run", "backup")
        assert await send() == await forward(own) == 403

    play(tmp_path, story)


def test_each_multiplexed_connection_is_checked_and_revocation_ends_all(tmp_path, monkeypatch):
    ours, server = socket.socketpair()

    async def connect(*_):
        return ours

    async def story(home):
        clients, store = await deploy(home), home.backend.store
        tasks = {task.service_name: task for task in store.tasks.all()}
        own = tasks["shop_db"]
        status = replace(own.status, container=ContainerStatus(container_id=CONTAINER))
        home.backend.put(replace(own, status=status, node_id=NODE_ID))
        allow(home)
        await permit(home, "exec")
        assert (await clients.call("viewer", "POST", "/swarm-agent/forward"))[0] == 403
        assert (await clients.call("deployer", "POST", "/swarm-agent/forward"))[0] == 400
        upgrade = f"Connection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n"
        async with clients.open("deployer", "POST", "/swarm-agent/forward", headers=upgrade) as reader:
            assert b" 101 " in await reader.readuntil(b"\r\n\r\n")

            async def open_stream(number, request):
                clients.writer.write(HEAD.pack(StreamFrame.OPEN, number, len(request)) + request.encode())
                kind, _, size = HEAD.unpack(await reader.readexactly(HEAD.size))
                return kind, (await reader.readexactly(size)).decode()

            assert await open_stream(1, f"80 {own.id}") == (StreamFrame.OPENED, "")
            assert "not found" in (await open_stream(2, f"80 {tasks['blog_db'].id}"))[1]
            assert "port must be" in (await open_stream(3, f"0 {own.id}"))[1]
            await permit(home, "run")
            assert (await open_stream(4, f"80 {own.id}"))[0] == StreamFrame.RESET
            assert store.did.startswith("refused POST /swarm-agent/forward")
            await post(home, "/swarm-agent/identities/deployer/revoke", {})
            assert await reader.read() == b""
        assert server.recv(1) == b""

    monkeypatch.setattr(task_forward, "connect_port", connect)
    monkeypatch.setattr(guard, "CHECK_S", 0.01)
    with server:
        play(tmp_path, story)


def test_backup_covers_only_own_volumes_and_settings(tmp_path):
    async def story(home):
        clients = await deploy(home)

        async def send(path, method="POST", **body):
            return await clients.call("deployer", method, f"/swarm-agent/volumes/{path}", body or None)

        assert [(await send("shop_data/backup"))[0], (await send("shop_data/backups", "GET"))[0]] == [
            403,
            403,
        ]
        await permit(home, "backup")
        assert (await send("blog_data/backup"))[0] == 404
        assert (await send("shop_data/restore"))[0] == 403
        assert (await send("shop_data/backup", NewRepository=True))[0] == 403
        assert (await send("shop_data/backup", AcceptSize=True))[0] == 403
        assert (await send("shop_data/backups?repository=/other", "GET"))[0] == 403
        assert (await send("shop_data/backups", "GET"))[0] == 200
        status, text = await send("shop_data/backup")
        assert status == 200, text
        assert "identity deployer" in home.backend.store.by
        (volume,) = await clients.get("deployer", "/swarm-agent/volumes")
        assert volume["Operation"]["ID"] == json.loads(text)["ID"]

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("path", "body", "error"),
    [
        ("policies", {"Policies": {"shop": {"allow": "shell"}}}, "not one of backup, exec, run"),
        ("services/web/runs", {"Cmd": []}, "the command is empty"),
        ("services/web/runs", {**COMMAND, "Image": "other"}, "unknown field"),
    ],
)
def test_invalid_request_is_rejected(tmp_path, path, body, error):
    async def story(home):
        assert error in (await home.refusal("POST", f"/swarm-agent/{path}", body))[1]

    play(tmp_path, story)
