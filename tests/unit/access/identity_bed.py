"""The API with identities, and a swarm in which everything that they must not read carries a marker."""

import asyncio
import base64
import contextlib
import json
import socket
from types import SimpleNamespace

from swarm_agent.core.api.router import Api
from swarm_agent.core.http.server import HttpServer
from swarm_agent.core.manager.audit import AuditLog
from swarm_agent.core.manager.log_reading import LogLine
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.findings import Finding, FindingSet
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL, PORT_LABEL
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.certificate_records import SiteCertificate
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity, IdentityKey
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.objects.stored.records import ContainerStatus, HeldPort, TaskStatus
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from tests.lib.sim_images import MadeImage
from tests.unit.core.api.backend_double import NODE_ID, replace

FOREIGN = "foreignmarker"  # everywhere in the other stack, including its name
HIDDEN = "hiddenmarker"  # in the own stack, where only a deployer may read it
ADMIN = "adminmarker"  # in what only admins may read
EXPIRES = 4_000_000_000 * 10**9
IDENTITIES = {
    "viewer": ("viewer", ("shop",)),
    "deployer": ("deployer", ("shop",)),
    "auditor": ("viewer", ("*",)),
    "admin": ("admin", ()),
}


def encode(text):
    return base64.b64encode(text.encode()).decode()


class Clients:
    """Connects to the API as the identity of a name, whose key has that name as its fingerprint."""

    def __init__(self, backend):
        self.backend = backend
        self.server = HttpServer(Api(backend).handle)
        self._serving = set()
        for name, (role, stacks) in IDENTITIES.items():
            key = IdentityKey(fingerprint=name)
            backend.put(Identity(id=name, role=role, stacks=stacks, expires=EXPIRES, keys=(key,)))

    def add_releaser(self, *services, **more):
        """Add the identity ``ci``, a deployer of these services."""
        keys = (IdentityKey(fingerprint="ci"),)
        self.backend.put(
            Identity(id="ci", role="deployer", services=services, expires=EXPIRES, keys=keys, **more)
        )

    @contextlib.asynccontextmanager
    async def open(self, name, method, target, body=None, headers="Connection: close\r\n"):
        ours, theirs = socket.socketpair()
        visitor = SimpleNamespace(proved=lambda: None)
        credential = ClientCredential(name, name)
        serving = asyncio.create_task(
            self.server.serve(theirs, visitor, f"identity {name}", credential=credential)
        )
        reader, writer = await asyncio.open_connection(sock=ours)
        data = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        head = f"{method} {target} HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: {len(data)}\r\n\r\n"
        writer.write(head.encode() + data)
        self.writer = writer  # of the last connection
        try:
            yield reader
        finally:
            writer.close()
            await serving

    @contextlib.asynccontextmanager
    async def listen(self, name, path):
        """Serve the identity at a Unix socket, for clients in other threads."""

        async def accept():
            while True:
                peer, _address = await asyncio.get_running_loop().sock_accept(server)
                visitor, credential = SimpleNamespace(proved=lambda: None), ClientCredential(name, name)
                serving = self.server.serve(peer, visitor, f"identity {name}", credential=credential)
                self._serving.add(asyncio.create_task(serving))

        with socket.create_server(path, family=socket.AF_UNIX) as server:
            server.setblocking(False)
            accepting = asyncio.create_task(accept())
            try:
                yield
            finally:
                accepting.cancel()
                await asyncio.wait([accepting, *self._serving])

    async def call(self, name, method, target, body=None):
        """Return the status and the body; of server-sent events, only the first."""
        async with self.open(name, method, target, body) as reader:
            head = await reader.readuntil(b"\r\n\r\n")
            data = await (reader.readuntil(b"\n\n") if b"text/event-stream" in head else reader.read())
        return int(head.split()[1]), data.decode(errors="replace")

    async def get(self, name, target):
        status, text = await self.call(name, "GET", target)
        assert status == 200, text
        return json.loads(text)


def build_service(stack, value, **container):
    return {
        "Name": f"{stack}_web",
        "Labels": {
            STACK_LABEL: stack,
            "swarm-agent.pre-start": f"migrate {value}",
            HOSTS_LABEL: f"{stack}.example.com",
            PORT_LABEL: "80",
        },
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": f"{stack}/web:1",
                "Env": [f"PASSWORD={value}"],
                "Command": [value],
                "Args": [value],
                "Healthcheck": {"Test": ["CMD", value]},
                "Mounts": [
                    {"Type": "volume", "Source": f"{stack}_data", "Target": "/data"},
                    {
                        "Type": "volume",
                        "Source": f"{stack}_share",
                        "Target": "/share",
                        "VolumeOptions": {"DriverConfig": {"Options": {"type": "cifs", "o": value}}},
                    },
                ],
                "Secrets": [{"SecretName": f"{stack}_key", "File": {"Name": "key"}}],
                "Configs": [{"ConfigName": f"{stack}_conf", "File": {"Name": "conf"}}],
                **container,
            },
            "LogDriver": {"Name": "splunk", "Options": {"splunk-token": value}},
            "Networks": [{"Target": f"{stack}_net"}, {"Target": "proxy"}],
        },
        "Mode": {"Replicated": {"Replicas": 2}},
    }


def build_stack(stack, value, **container):
    labels = {STACK_LABEL: stack}
    return {
        "Services": [build_service(stack, value, **container)],
        "Networks": [{"Name": f"{stack}_net", "Driver": "overlay", "Labels": labels}],
        "Secrets": [{"Name": f"{stack}_key", "Data": encode(value), "Labels": labels}],
        "Configs": [{"Name": f"{stack}_conf", "Data": encode(value), "Labels": labels}],
    }


def build_image(stack, value):
    return MadeImage(f"layer of {stack}".encode(), config={"Env": [value]})


async def push(call, name, image):
    """``call(method, target, body)`` returns the status and the response."""
    for digest, data in image.blobs.items():
        status, answer = await call("PUT", f"/swarm-agent/images/blobs/{digest}?size={len(data)}", data)
        assert status == 201, answer
    return await call("POST", "/swarm-agent/images", {"Name": name, "Digest": image.digest})


async def plant_markers(home, folder):
    """Deploy the stacks ``shop`` and ``FOREIGN`` with history, failures, logs, volumes and findings."""
    backend, store = home.backend, home.backend.store
    audit = AuditLog(store, folder)
    backend.audited = lambda: list(audit.entries)
    backend.controllers  # noqa: B018 - the leader's

    async def post(path, body):
        status, answer = await home.ask("POST", path, body)
        assert status < 300, answer

    await post("/networks/create", {"Name": "proxy", "Driver": "overlay", "Labels": {"owner": FOREIGN}})
    await post("/swarm-agent/logins", {"Server": "r.example.com", "Username": ADMIN, "Password": ADMIN})
    await post(
        "/swarm-agent/acme",
        {"Directory": "https://ca.example.com", "AgreeToTerms": True, "Email": f"{ADMIN}@example.com"},
    )
    cluster, node = store.cluster, store.nodes.get(NODE_ID)
    volumes = ("shop_data", f"{FOREIGN}_data", f"{FOREIGN}_unused")
    host = replace(
        node.description, volumes=volumes, held_ports=(HeldPort(protocol="tcp", number=81, holder=FOREIGN),)
    )
    backend.put(
        replace(node, description=host, spec=replace(node.spec, labels={"swarm-agent.proxy": "true"})),
        replace(cluster, spec=replace(cluster.spec, labels={"note": ADMIN})),
    )
    findings = [Finding("NODE_DOWN", "host1", "node", f"{FOREIGN}_web is affected", "", "", key="host")]
    for stack, value in (("shop", HIDDEN), (FOREIGN, FOREIGN)):
        for user in ("first", "second"):
            body = {"Spec": build_stack(stack, value, User=user), "RegistryAuth": {f"{stack}_web": ADMIN}}
            await post(f"/swarm-agent/stacks/{stack}/deploy", body)
            backend.settle()
        service = next(store.services.by("name", f"{stack}_web"))
        tasks = [task for task in store.tasks.by("service", service.id) if task.ready]
        errors = (f"the health check fails: {value}", f'start failed: exec: "{value}": not found')
        for task, error in zip(tasks, errors, strict=False):
            failed = TaskStatus(state=TaskState.FAILED, err=error, container=ContainerStatus(exit_code=1))
            backend.put(replace(task, status=failed))
            backend.lines.append(
                LogLine(task, 1, b"2023-01-01T00:00:00Z", b"", f"line of {stack}\n".encode())
            )
        assert tasks
        assert (await push(home.ask, f"swarm.internal/{stack}/web", build_image(stack, value)))[0] == 200
        backend.put(ManagedVolume(id=f"{stack}_data", owner=NODE_ID))
        backend.put(SiteCertificate(id=f"{stack}.example.com", check_error=f"no address for {stack}"))
        name = service.spec.name
        findings.append(Finding("SERVICE_SHORT", "", name, f"{name}: {errors[1]}", "", "", name, key=name))
    backend.settle()
    backend.findings = FindingSet(tuple(findings), complete=True)
    backend.put(
        StackPolicy(
            id="shop",
            spec=PolicySpec(images=("docker.io/shop",), networks=("proxy",), hosts=("shop.example.com",)),
        )
    )

    async def logs(query):
        own = [line for line in backend.lines if line.task.service_id == query.service_id]
        own += [line for line in backend.lines if line.task.service_name.startswith(f"{query.stack}_")]
        yield [line for line in own if query.task_id in ("", line.task.id)]

    backend.logs = logs
    for path in ("/info", "/networks", "/containers/json", "/images/json", "/events"):
        home.engine.answers[path] = lambda call: call.whole(json.dumps({"Labels": [ADMIN]}).encode())
