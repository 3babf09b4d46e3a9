"""The unmodified docker CLI, docker-py, swarmctl and the modules, with a context of `identity issue`."""

import asyncio
import os
import subprocess
import threading
from urllib.parse import urlsplit

import docker
import pytest
import requests

from swarm_agent import cli
from swarm_agent.access.api.listeners import ClientAuthority
from swarm_agent.cli.dashboard import Door
from swarm_agent.cli.manager_choice import ManagerChoice
from swarm_agent.core.api.access import TcpAccess
from swarm_agent.core.api.router import Api
from swarm_agent.core.http.server import HttpServer
from tests.lib.ansible_modules import run_module
from tests.unit.access.identity_bed import FOREIGN, HIDDEN, plant_markers
from tests.unit.core.api.backend_double import play

pytestmark = pytest.mark.part("programs")

DEFAULT_SOCKET = "/run/swarm-agent/docker.sock"


async def run_docker(*words):
    done = await asyncio.to_thread(
        subprocess.run, ["docker", *map(str, words)], capture_output=True, text=True, timeout=120, check=False
    )
    return done.returncode, done.stdout + done.stderr


def with_context(tmp_path, monkeypatch, role, story, scope="--stack shop"):
    """Run ``story`` with the Docker context ``prod``, by default for an identity of the stack ``shop``."""

    async def prepare(home):
        for name in [
            name for name in os.environ if name.startswith("DOCKER_") or name.endswith("_CA_BUNDLE")
        ]:
            monkeypatch.delenv(name)  # requests prefers a bundle to the CA that docker-py gives it
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))
        await plant_markers(home, tmp_path)
        server = HttpServer(Api(home.backend).handle)
        access = TcpAccess(server, tmp_path / "none", ClientAuthority(home.backend))
        access.start("127.0.0.1:0")
        home.backend.describe_tls_port = access.describe
        try:
            for words in (
                f"set person --role {role} {scope} --expires 2099-01-01",
                f"issue person --address 127.0.0.1 --output {tmp_path}/person.zip",
            ):
                await asyncio.to_thread(cli.main, ["--socket", home.path, "identity", *words.split()])
            code, output = await run_docker("context", "import", "prod", tmp_path / "person.zip")
            assert code == 0, output
            await story(home)
        finally:
            await access.stop()
            await server.stop()

    play(tmp_path, prepare)


def test_viewer_with_the_docker_cli(tmp_path, monkeypatch):
    async def story(home):
        for command, expected in {
            "version": "API version",
            "info": "Swarm: active",
            "node ls": "host1",
            "stack ls": "shop",
            "stack ps --no-trunc shop": "shop_web.1",
            "service inspect --pretty shop_web": "PASSWORD=***",
            "service logs shop_web": "line of shop",
            "network ls": "shop_net",
            "config inspect --pretty shop_conf": "shop_conf",
            "secret ls": "shop_key",
            "events --since 1 --until 1700000001": "service create",
        }.items():
            code, output = await run_docker("--context", "prod", *command.split())
            assert (code, expected in output, FOREIGN in output, HIDDEN in output) == (
                0,
                True,
                False,
                False,
            ), output
        for command, role in (
            ("ps", "admin"),
            ("swarm join-token worker", "admin"),
            ("service rm shop_web", "deployer"),
        ):
            code, output = await run_docker("--context", "prod", *command.split())
            assert (code, f"needs the role {role}" in output) == (1, True), output
        words = ("--context", "prod", "events", "--since", "1")
        stream = await asyncio.create_subprocess_exec("docker", *words, stdout=subprocess.PIPE)
        await stream.stdout.readline()
        await home.ask("POST", "/swarm-agent/identities/person/revoke", {})
        await stream.communicate()
        assert stream.returncode != 0
        assert "was revoked on" in (await run_docker("--context", "prod", "service", "ls"))[1]

    with_context(tmp_path, monkeypatch, "viewer", story)


def fetch_dashboard():
    """Log in to `swarmctl dashboard` as a browser does, and return the page of services."""
    managers = ManagerChoice("context://prod")
    managers.find()
    with Door(managers) as door:
        threading.Thread(target=door.serve_forever).start()
        try:
            with requests.Session() as session:
                session.trust_env, session.headers["Host"] = False, door.host
                base = f"http://127.0.0.1:{door.server_port}"
                login = session.get(base + urlsplit(door.link).path, allow_redirects=False)
                cookie = {"Cookie": login.headers["Set-Cookie"].partition(";")[0]}
                return session.get(f"{base}/swarm-agent/dashboard/services", headers=cookie).text
        finally:
            door.shutdown()


def test_viewer_with_other_clients(tmp_path, monkeypatch, capsys):
    def list_with_docker_py():
        (folder,) = (tmp_path / "docker/contexts/tls").glob("*/docker")
        variables = {"DOCKER_HOST": host.strip(), "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(folder)}
        client = docker.from_env(environment=variables)
        try:
            return [service.name for service in client.services.list()]
        finally:
            client.close()

    async def story(home):
        nonlocal host
        _, host = await run_docker("context", "inspect", "prod", "--format", "{{.Endpoints.docker.Host}}")
        assert await asyncio.to_thread(list_with_docker_py) == ["shop_web"]
        for command in (
            "status",
            "identity ls",
            "stack history shop",
            "image ls",
            "why shop_web",
            "volume ls",
            "stats",
        ):
            capsys.readouterr()
            await asyncio.to_thread(cli.main, ["--context", "prod", *command.split()])
            output = capsys.readouterr().out
            assert output.strip()
            assert FOREIGN not in output

        async def run(name, /, **options):
            return await asyncio.to_thread(run_module, capsys, DEFAULT_SOCKET, name, **options)

        page = await asyncio.to_thread(fetch_dashboard)
        assert ("shop_web" in page, FOREIGN in page) == (True, False)
        result = await run("swarm_service_info", context="prod")
        assert "shop_web" in str(result)
        assert FOREIGN not in str(result)
        result = await run("swarm_service", context="prod", name="shop_web", state="absent")
        assert "needs the role deployer" in result["msg"]
        assert "not found" in (await run("swarm_service_info", context="missing"))["msg"]

    host = ""
    with_context(tmp_path, monkeypatch, "viewer", story)


def test_deployer_with_the_docker_cli_and_a_module(tmp_path, monkeypatch, capsys):
    async def story(home):
        await home.ask("DELETE", "/swarm-agent/stacks/shop")
        home.backend.settle()
        file = tmp_path / "shop.yml"
        file.write_text(
            "services: {api: {image: swarm.internal/shop/web, networks: [default, proxy]}}\n"
            "networks: {proxy: {external: true}}\n"
        )
        for command, code, expected in (
            (f"stack deploy --detach -c {file} shop", 0, "Creating service shop_api"),
            ("service inspect shop_api", 0, "swarm.internal/shop/web:latest@sha256:"),
            ("service update --detach --env-add A=c shop_api", 0, "shop_api"),
            ("service rollback --detach shop_api", 0, "shop_api"),
            ("service update --detach --mount-add type=bind,src=/,dst=/host shop_api", 1, "stack policy"),
            (f"stack deploy --detach -c {file} other", 1, "only the stack shop"),
            (f"service rm {FOREIGN}_web", 1, "not found"),
        ):
            result = await run_docker("--context", "prod", *command.split())
            assert (result[0], expected in result[1]) == (code, True), result
        options = {"context": "prod", "name": "shop", "compose": [str(file)], "detach": True}
        result = await asyncio.to_thread(run_module, capsys, DEFAULT_SOCKET, "swarm_stack", **options)
        assert not result.get("failed"), result
        code, output = await run_docker("--context", "prod", "stack", "rm", "shop")
        assert (code, "Removing service shop_api" in output) == (0, True), output

    with_context(tmp_path, monkeypatch, "deployer", story)


async def keep_settling(backend):
    """Let tasks start and time pass, so that a client's wait ends."""
    while True:
        later = backend.now() + 10**9
        backend.now = lambda now=later: now
        backend.settle()
        await asyncio.sleep(0.02)


def test_deployer_of_services_with_each_client(tmp_path, monkeypatch, capsys):
    task = {
        "name": "web",
        "env": {"B": "1", "A": "2"},
        "networks": ["proxy"],
        "secrets": [{"secret_name": "token"}, {"secret_name": "key"}],
        "configs": [{"config_name": "conf", "filename": "/conf"}],
        "mounts": [{"source": "zz", "target": "/z", "type": "volume"}, {"source": "/srv/a", "target": "/a"}],
        "publish": [{"published_port": 8080, "target_port": 80}],
        "healthcheck": {"test": ["CMD", "true"], "interval": "5s"},
        "limits": {"memory": "100M"},
        "update_config": {"failure_action": "rollback"},
        "labels": {"tier": "front"},
        "wait_timeout": 60,
    }

    async def story(home):
        settling = asyncio.create_task(keep_settling(home.backend))
        try:
            await release(home)
        finally:
            settling.cancel()

    async def release(home):
        async def run(module, /, socket=DEFAULT_SOCKET, **options):
            return await asyncio.to_thread(run_module, capsys, socket, module, **options)

        for module, name in (("swarm_secret", "token"), ("swarm_secret", "key"), ("swarm_config", "conf")):
            await run(module, home.path, name=name, data="x")
        for more in ({}, {"exclusive": True}):
            result = await run("swarm_service", home.path, image="example/web:1", **task, **more)
            assert not result.get("failed"), result
            for options, changed in (
                ({"image": "example/web:1"}, False),
                ({"image": "example/web:2", "check": True}, True),
                ({"image": "example/web:2"}, True),
                ({"image": "example/web:2", "replicas": 2}, True),
            ):
                result = await run("swarm_service", context="prod", **(task | more | options))
                assert (result.get("msg"), result["changed"]) == (None, changed), (options, result)
                assert not [one for one in result["warnings"] if "secret" in one or "admin" in one]
            await run("swarm_service", home.path, name="web", replicas=1)
        result = await run("swarm_service", context="prod", **task | {"image": "example/web:2", "user": "0"})
        assert "TaskTemplate.ContainerSpec.User: only an admin" in result["msg"]
        result = await run("swarm_service", context="prod", name="other", image="example/web:2")
        assert "only these services: web" in result["msg"]
        for command, code, expected in (
            ("service update --quiet --image example/web:3 web", 0, "web"),
            ("service rollback --detach web", 0, "web"),
            ("service scale --detach web=2", 0, "web scaled to 2"),
            ("service update --detach --force web", 0, "web"),
            ("service ps web", 0, "web.1"),
            ("service logs web", 0, ""),
            ("service update --detach --env-add A=c web", 1, "ContainerSpec.Env: only an admin"),
            ("service update --detach --image example/other web", 1, "another repository"),
            ("service rm web", 1, "only these services"),
            ("service logs shop_web", 1, "no such task or service"),
        ):
            result = await run_docker("--context", "prod", *command.split())
            assert (result[0], expected in result[1]) == (code, True), result
        for command in (
            "identity ls",
            "revisions web",
            "why web",
            "status",
            "logs web",
            "rollback web --to 1",
            "scale web=1",
            "restart web",
            "stop web",
            "start web",
        ):
            await asyncio.to_thread(cli.main, ["--context", "prod", *command.split()])
            assert "shop" not in capsys.readouterr().out

    with_context(tmp_path, monkeypatch, "deployer", story, "--service web")
