"""What the API's answers look like, field by field."""

from __future__ import annotations

from pathlib import Path

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    EndpointSpec,
    NetworkCreate,
    PortConfig,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.conditions import MANAGER_FAILED
from swarm_agent.core.objects.stored.records import (
    ContainerStatus,
    Network,
    NetworkAddress,
    NodeDescription,
    Revision,
    Service,
    ServiceEndpoint,
    TaskStatus,
    UpdateStatus,
    VirtualAddress,
)
from tests.lib.direct_log import make_conditions
from tests.lib.subnets import a_subnet
from tests.unit.core.api.backend_double import NODE_ID, House, a_node, play, replace
from tests.unit.core.api.engine_double import Call
from tests.unit.core.api.test_handlers import PORT, a_task, create

META = {"ID", "Version", "CreatedAt", "UpdatedAt"}
TLS = {"TrustRoot", "CertIssuerSubject", "CertIssuerPublicKey"}


def test_the_shape_of_a_node(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        node = await home.get(f"/nodes/{NODE_ID}")
        assert set(node) == META | {"Spec", "Description", "Status", "ManagerStatus"}
        assert node["Spec"] == {"Labels": {}, "Role": "manager", "Availability": "active"}
        assert set(node["Description"]) == {"Hostname", "Platform", "Resources", "Engine", "TLSInfo"}
        assert node["Description"]["Platform"] == {"Architecture": "x86_64", "OS": "linux"}
        assert node["Description"]["Resources"] == {"NanoCPUs": 2 * 10**9, "MemoryBytes": 1 << 30}
        assert node["Description"]["Engine"] == {
            "EngineVersion": "20.10.24",
            "Plugins": [{"Type": "Network", "Name": "wireguard"}],
        }
        assert set(node["Description"]["TLSInfo"]) == TLS
        assert node["Status"] == {"State": "ready", "Addr": "10.0.0.1"}
        assert node["ManagerStatus"] == {"Leader": True, "Reachability": "reachable", "Addr": "10.0.0.1:2377"}
        assert node["Version"] == {"Index": 2}
        assert node["CreatedAt"] == node["UpdatedAt"] == "2023-11-14T22:13:20.000000001Z"
        home.backend.put(a_node("b" * 25, "w"))
        assert "ManagerStatus" not in await home.get("/nodes/w")
        home.backend.put(a_node("c" * 25, "m", role="manager", manager_addr="10.0.0.3:2377"))
        assert (await home.get("/nodes/m"))["ManagerStatus"] == {
            "Reachability": "unreachable",
            "Addr": "10.0.0.3:2377",
        }
        sick = NodeDescription(
            hostname="s", conditions=make_conditions(MANAGER_FAILED, "damaged log: segment 1, byte 7")
        )
        home.backend.put(
            a_node("d" * 25, "s", role="manager", manager_addr="10.0.0.4:2377", description=sick)
        )
        shown = await home.get("/nodes/s")
        assert shown["ManagerStatus"]["Reachability"] == "unreachable (damaged log)"
        assert shown["Status"]["Message"] == "damaged log: segment 1, byte 7"

    play(tmp_path, story)  # fmt: skip


def test_the_shape_of_a_service(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        await create(home)
        service = await home.get("/services/web?insertDefaults=false")
        assert set(service) == META | {"Spec", "Endpoint"}
        assert service["Spec"] == {
            "Name": "web",
            "Labels": {},
            "TaskTemplate": {
                "ContainerSpec": {"Image": "web:1", "Isolation": "default"},
                "ForceUpdate": 0,
                "Runtime": "container",
            },
            "Mode": {"Replicated": {"Replicas": 1}},
        }
        assert service["Endpoint"] == {"Spec": {"Mode": "vip"}}
        with_defaults = (await home.get("/services/web?insertDefaults=true"))["Spec"]
        assert with_defaults["EndpointSpec"] == {"Mode": "vip"}
        assert with_defaults["TaskTemplate"]["ContainerSpec"]["Isolation"] == "default"
        assert with_defaults["UpdateConfig"]["Monitor"] == 5 * 10**9
        (listed,) = await home.get("/services?status=true")
        assert listed["ServiceStatus"] == {"RunningTasks": 0, "DesiredTasks": 1, "CompletedTasks": 0}
        (listed,) = await home.get("/services")
        assert "ServiceStatus" not in listed
        (row,) = home.backend.store.services.all()
        update = UpdateStatus(
            state="completed", message="update completed", started_at=1, completed_at=1_000_000_000
        )
        endpoint = ServiceEndpoint(
            ports=(PORT,), virtual_ips=(VirtualAddress(network_id="n", address="10.0.1.2/24"),)
        )
        spec = replace(
            row.spec,
            endpoint_spec=EndpointSpec(
                ports=(PortConfig(target_port=80, published_port=8080, publish_mode="host"),)
            ),
        )
        home.backend.put(
            replace(row, spec=spec, previous_spec=row.spec, update_status=update, endpoint=endpoint)
        )
        service = await home.get("/services/web")
        assert set(service) == META | {"Spec", "PreviousSpec", "Endpoint", "UpdateStatus"}
        assert service["PreviousSpec"]["Mode"] == {"Replicated": {"Replicas": 1}}
        shown = {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}
        assert service["Endpoint"] == {
            "Spec": {"Mode": "vip", "Ports": [shown]},
            "Ports": [shown],
            "VirtualIPs": [{"NetworkID": "n", "Addr": "10.0.1.2/24"}],
        }
        assert service["UpdateStatus"] == {
            "State": "completed",
            "StartedAt": "1970-01-01T00:00:00.000000001Z",
            "CompletedAt": "1970-01-01T00:00:01Z",
            "Message": "update completed",
        }

    play(tmp_path, story)  # fmt: skip


def test_the_shape_of_a_task(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        template = TaskTemplate(container_spec=ContainerSpec(image="web:1"), runtime="container")
        service = Service(id="s" * 25, spec=ServiceSpec(name="web", labels={"l": "m"}), revision_id="r")
        network = Network(
            id="n" * 25, spec=NetworkCreate(name="net"), subnets=(a_subnet("10.0.1.0/24"),), vni=4097
        )
        revision = Revision(
            id="r", service_id=service.id, template=template, endpoint=EndpointSpec(ports=(PORT,))
        )
        home.backend.put(
            service,
            network,
            revision,
            a_task("1" * 25, service, node_id="", status=TaskStatus(message="created")),
        )
        task = await home.get("/tasks/1")
        assert set(task) == META | {
            "Labels",
            "Spec",
            "ServiceID",
            "Slot",
            "Status",
            "DesiredState",
            "Volumes",
        }
        assert task["Labels"] == {}
        assert task["Spec"] == {"ContainerSpec": {"Image": "web:1", "Isolation": "default"}, "ForceUpdate": 0}
        assert task["Status"] == {
            "Timestamp": "0001-01-01T00:00:00Z",
            "State": "new",
            "Message": "created",
            "PortStatus": {},
        }
        status = TaskStatus(
            state=TaskState.RUNNING,
            message="started",
            err="e",
            timestamp=1,
            container=ContainerStatus(container_id="c", pid=4),
        )
        address = NetworkAddress(network_id=network.id, address="10.0.1.3/24")
        home.backend.put(a_task("1" * 25, service, status=status, networks=(address,)))
        task = await home.get("/tasks/1")
        assert set(task) == META | {
            "Labels",
            "Volumes",
            "Spec",
            "ServiceID",
            "Slot",
            "NodeID",
            "Status",
            "DesiredState",
            "NetworksAttachments",
        }
        assert task["Status"]["ContainerStatus"] == {"ContainerID": "c", "PID": 4, "ExitCode": 0}
        assert task["Status"]["Err"] == "e"
        (port,) = task["Status"]["PortStatus"]["Ports"]
        assert port == {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}
        (attached,) = task["NetworksAttachments"]
        assert attached["Addresses"] == ["10.0.1.3/24"]
        assert set(attached["Network"]) == META | {"Spec", "DriverState", "IPAMOptions"}
        assert attached["Network"]["IPAMOptions"]["Configs"] == [
            {"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}
        ]

    play(tmp_path, story)  # fmt: skip


def test_the_shape_of_the_swarm(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def info(call: Call) -> None:
            await call.whole(b'{"Name":"host1","Swarm":{"LocalNodeState":"inactive"}}')

        home.engine.answers["/info"] = info
        swarm = await home.get("/swarm")
        cluster = META | {
            "Spec",
            "TLSInfo",
            "RootRotationInProgress",
            "DefaultAddrPool",
            "SubnetSize",
            "DataPathPort",
        }
        assert set(swarm) == cluster | {"JoinTokens"}
        assert set(swarm["TLSInfo"]) == TLS
        assert set(swarm["JoinTokens"]) == {"Worker", "Manager"}
        assert swarm["Spec"]["CAConfig"] == {"NodeCertExpiry": 7776000000000000}
        assert (swarm["DefaultAddrPool"], swarm["SubnetSize"], swarm["DataPathPort"]) == (None, 24, 4789)
        shown = await home.get("/info")
        assert shown["Name"] == "host1"
        about = shown["Swarm"]
        assert set(about["Cluster"]) == cluster, "tokens are for GET /swarm alone"
        assert {k: v for k, v in about.items() if k != "Cluster"} == {
            "NodeID": NODE_ID,
            "NodeAddr": "10.0.0.1",
            "LocalNodeState": "active",
            "ControlAvailable": True,
            "FeatureLevel": 16,
            "Error": "",
            "RemoteManagers": [{"NodeID": NODE_ID, "Addr": "10.0.0.1:2377"}],
            "Nodes": 1,
            "Managers": 1,
        }
        assert "Warnings" not in shown
        home.backend.put(a_node("m" * 25, "m", role="manager"))
        (warning,) = (await home.get("/info"))["Warnings"]
        assert "two-manager configuration" in warning
        home.backend.certificate_trouble = "the certificate of this node expires in 9 hours"
        assert "expires in 9 hours" in (await home.get("/info"))["Warnings"][-1]
        home.backend.state = "inactive"
        home.backend.node_id = home.backend.node_addr = ""
        assert (await home.get("/info"))["Swarm"] == {
            "NodeID": "",
            "NodeAddr": "",
            "LocalNodeState": "inactive",
            "ControlAvailable": False,
            "Error": "",
            "RemoteManagers": None,
        }

    play(tmp_path, story)


def test_answers_without_a_body(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        await create(home)
        version = (await home.get("/nodes/host1"))["Version"]["Index"]
        spec = {"Role": "manager", "Availability": "drain"}
        for method, path, body, status in (
            ("POST", f"/nodes/host1/update?version={version}", spec, 200),
            ("POST", f"/swarm/update?version={(await home.get('/swarm'))['Version']['Index']}", {}, 200),
            ("POST", "/swarm/leave?force=1", None, 200),
            ("DELETE", "/services/web", None, 200),
        ):
            answer = await home.client._exchange(method, path, body, {})
            assert (answer.status, answer.body) == (status, b"")
            assert b"content-type" not in {k.lower() for k, _ in answer.headers}
        assert ("leave", True) in home.backend.called
        status, made = await home.ask("POST", "/networks/create", {"Name": "n", "Driver": "overlay"})
        assert (status, set(made)) == (201, {"Id", "Warning"})
        assert (await home.ask("DELETE", "/networks/n"))[0] == 204

    play(tmp_path, story)
