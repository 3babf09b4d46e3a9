"""Declares a site's services through one of the clients. Only standbys and backups need labels."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

from tests.lib.data_judge import rules
from tests.lib.data_judge.database import SLOT, is_path
from tests.lib.data_judge.layout import DUPLICATE, SINGLE, is_database
from tests.lib.data_judge.stories import PATH
from tests.lib.deployments.clients import Result
from tests.lib.deployments.swarm import PREFIX, STACK, Json
from tests.lib.sim_cluster import service_spec

if TYPE_CHECKING:
    from tests.lib.data_judge.site import JudgedSite

# Shorter than the defaults, because a story's CPU time grows with its simulated time.
GRACE_S, INTERVAL_S, MAX_LOSS_S = 30, 15, 90
LABEL = "swarm-agent.volume."
LEAVE_DATA = "swarm-agent.leave-data"
MONITOR_S = 10
NAMESPACE = {"com.docker.stack.namespace": STACK}


class SiteClient:
    def __init__(self, site: JudgedSite, name: str) -> None:
        self.site, self.story, self.layout, self.name = site, site.story, site.layout, name

    @property
    def is_atomic(self) -> bool:
        """Whether it sends all services, and their removals, in one request."""
        return self.name in ("swarmctl", "swarm_stack")

    def deploy(self, replicas: dict[str, int]) -> Result:
        """``replicas``: by service; the default is one."""
        wanted = {service: replicas.get(service, 1) for service in self.site.list_services()}
        mounted = self.site.list_mounted()
        result = self._deploy_stack(wanted) if self.is_atomic else self._deploy_services(wanted)
        if result.is_ok and not self.name.startswith("docker"):
            self._check_named({name for service, name, _ in mounted if service not in wanted}, result.text)
        return result

    def _check_named(self, sources: set[str], output: str) -> None:
        """Check the output of a deployment that has removed the services with these mounts."""
        stated = self.layout.list_mounts(self.site.list_data())
        for name in sources - {one.get("Source", "").replace(SLOT, "1") for one in stated}:
            if not is_path(name) and name not in output:
                self.site.ledger.faults.setdefault(rules.NAMED, f"{name} is missing in: {output}")

    def _deploy_services(self, wanted: dict[str, int]) -> Result:
        present, output = {one["Spec"]["Name"] for one in self.site.call("GET", "/services")} - {SINGLE}, ""
        for service in sorted(present - wanted.keys()):
            if self.name == "swarm_service":
                output += self.site.run_module("swarm_service", name=service, state="absent").text
            else:
                self.site.call("DELETE", f"/services/{service}")
        for service, count in wanted.items():
            spec = self._build_spec(service, count)
            result = self._run_module(spec) if self.name == "swarm_service" else self._send(spec, present)
            if not result.is_ok:
                return result
        return Result(True, output)

    def scale(self, count: int) -> Result:
        """Scale the database."""
        service = self.layout.database.service
        if self.name == "swarmctl":
            return self.site.run(f"scale --detach --stack {STACK} {service}={count}")
        if self.name != "docker service":
            return self.deploy({service: count})
        spec = self.site.call("GET", f"/services/{service}")["Spec"]
        return self._send(spec | {"Mode": {"Replicated": {"Replicas": count}}}, {service})

    def switch(self, *, is_on: bool) -> Result:
        """Start or stop the database. Docker's clients can only scale it."""
        site, service = self.site, self.layout.database.service
        state = {"state": "started" if is_on else "stopped"}
        match self.name:
            case "swarmctl":
                return site.run(f"{'start' if is_on else 'stop'} --detach --stack {STACK} {service}")
            case "swarm_stack":
                names = [service.removeprefix(PREFIX)]
                return site.run_module(self.name, name=STACK, services=names, detach=True, **state)
            case "swarm_service":
                return site.run_module(self.name, name=service, wait=False, **state)
        return self.scale(int(is_on))

    def find_deployment(self) -> int:
        """Return the number of the stack's present deployment, or 0 if this client has no history."""
        if not self.is_atomic:
            return 0
        return self.site.call("GET", f"/swarm-agent/stacks/{STACK}")["Deployments"][-1]["Number"]

    def roll_back(self, deployment: int) -> Result:
        """Return the stack to a deployment, or the database to its previous spec."""
        site, service = self.site, self.layout.database.service
        match self.name:
            case "swarmctl":
                return site.run(f"stack rollback --yes --detach --to {deployment} {STACK}")
            case "swarm_stack":
                return site.run_module(
                    self.name, name=STACK, state="rolled_back", deployment=deployment, detach=True
                )
            case "swarm_service":
                return site.run_module(self.name, name=service, state="rolled_back", wait=False)
        found = site.call("GET", f"/services/{service}")
        route = f"/services/{service}/update?version={found['Version']['Index']}&rollback=previous"
        status, content = site.exchange("POST", route, json.dumps(found["Spec"]).encode())
        site.note(f"{self.name}: rollback\n{content.decode()}")
        return Result(status < 400, content.decode())

    def create_duplicate(self) -> Result:
        database = self.layout.database
        image, container = self.site.name_image(database.service), {"Mounts": database.list_mounts()}
        return self._send(service_spec(DUPLICATE, 1, image, Container=container), set())

    def create_single(self, host: str) -> None:
        """Start a single replica on an NFS volume and this host, and then let it run anywhere."""
        options = {"type": "nfs", "o": "addr=files.test", "device": ":/mail"}
        mount = {"Type": "volume", "Source": "mail", "Target": "/mail"}
        mount["VolumeOptions"] = {"DriverConfig": {"Name": "local", "Options": options}}
        for present, constraints in ((set(), [f"node.hostname=={host}"]), ({SINGLE}, [])):
            more = {
                "Container": {"Mounts": [mount]},
                "TaskTemplate": {"Placement": {"Constraints": constraints}},
            }
            assert self._send(service_spec(SINGLE, 1, "web-image:1", **more), present).is_ok
            self.site.sleep(4)

    def _build_timing(self, names: list[str]) -> dict[str, str]:
        if not self.story.failover or PATH in names:
            return {}
        labels = {"failover": self.story.failover, "replication-interval": f"{INTERVAL_S}s"}
        if self.story.failover == "auto":
            labels |= {"failover.grace-period": f"{GRACE_S}s", "failover.max-loss": f"{MAX_LOSS_S}s"}
        return {LABEL + key: value for key, value in labels.items()}

    def _build_confirmation(self, service: str) -> dict[str, str]:
        value = self.layout.database.confirmation
        labels = {LEAVE_DATA: value} if value else {}
        if self.layout.database.is_crashing:  # it permits the automatic rollback
            labels["swarm-agent.interruptible"] = "true"
        return labels if is_database(service) else {}

    def _build_update_config(self, service: str) -> Json:
        """Return it in Compose's format, which the module has too."""
        if not is_database(service):
            return {}
        config = {"order": self.story.order} if self.story.order else {}
        if self.layout.database.is_crashing:
            return {"order": "stop-first", "failure_action": "rollback", "monitor": f"{MONITOR_S}s"} | config
        return config

    def _build_compose_service(self, service: str, replicas: int) -> Json:
        names = self.site.list_services()[service]
        parts = (
            (_name_key(one.get("Source", "")), one["Target"], "ro" * one.get("ReadOnly", False))
            for one in self.layout.list_mounts(names)
        )
        deploy: Json = {
            "replicas": replicas,
            "labels": self._build_timing(names) | self._build_confirmation(service),
        }
        if config := self._build_update_config(service):
            deploy["update_config"] = config
        return {
            "image": self.site.name_image(service),
            "restart": "always",
            "volumes": [":".join(filter(None, one)) for one in parts],
            "deploy": deploy,
        }

    def _deploy_stack(self, replicas: dict[str, int]) -> Result:
        site, story = self.site, self.story
        sources = (one.get("Source", "") for one in self.layout.list_mounts(site.list_data()))
        project = {
            "services": {
                service.removeprefix(PREFIX): self._build_compose_service(service, count)
                for service, count in replicas.items()
            },
            "volumes": {
                _name_key(name): {"name": name} if SLOT in name else {}
                for name in sources
                if name and not is_path(name)
            },
            **({"x-swarm-defaults": "recommended"} if story.is_recommended else {}),
            **({"x-swarm-standbys": 1} if story.failover else {}),
            **({"x-swarm-backup": "offsite"} if story.has_backups else {}),
        }
        Path(site.file).write_text(json.dumps(project))
        if self.name == "swarmctl":
            return site.run(f"stack deploy -c compose.yaml --resolve-image never --prune --detach {STACK}")
        return site.run_module("swarm_stack", name=STACK, compose=[site.file], prune=True, detach=True)

    def _build_spec(self, service: str, replicas: int) -> Json:
        names, image = self.site.list_services()[service], self.site.name_image(service)
        labels, more = self._build_timing(names), {}
        if labels:
            labels["swarm-agent.standby-group"] = STACK
        if PATH in names:  # only our own deployments of a stack lead a task to a path that one host has
            more["TaskTemplate"] = {"Placement": {"Constraints": [f"node.hostname=={self.site.find_path()}"]}}
        elif self.story.has_backups:
            labels[f"{LABEL}backup.target"] = "offsite"
        labels |= self._build_confirmation(service)
        if config := self._build_update_config(service):
            more["UpdateConfig"] = {key.title().replace("_", ""): value for key, value in config.items()}
            more["UpdateConfig"] |= {"Monitor": MONITOR_S * 10**9} if "monitor" in config else {}
        container: Json = {"Mounts": self.layout.list_mounts(names)}
        if self.name == "docker stack":
            labels |= NAMESPACE | {"com.docker.stack.image": image}
            container["Labels"] = NAMESPACE
            for mount in (one for one in container["Mounts"] if one.get("Source", "").startswith(PREFIX)):
                mount["VolumeOptions"] = {"Labels": NAMESPACE}
        return service_spec(service, replicas, image, Labels=labels, Container=container, **more)

    def _send(self, spec: Json, present: set[str]) -> Result:
        """Create or replace a service through Docker's API."""
        site, route = self.site, "create"
        if spec["Name"] in present:
            version = site.call("GET", f"/services/{spec['Name']}")["Version"]["Index"]
            route = f"{spec['Name']}/update?version={version}"
        status, content = site.exchange("POST", f"/services/{route}", json.dumps(spec).encode())
        site.note(f"{self.name}: {route}, {spec['Mode']}\n{content.decode()}")
        if status < 400:
            stored = site.call("GET", f"/services/{spec['Name']}")["Spec"]
            if _list_declared(stored) != _list_declared(spec):
                evidence = f"{_list_declared(spec)} became {_list_declared(stored)}"
                site.ledger.faults.setdefault(rules.AS_SENT, evidence)
        return Result(status < 400, content.decode())

    def _run_module(self, spec: Json) -> Result:
        template = spec["TaskTemplate"]
        return self.site.run_module(
            "swarm_service",
            name=spec["Name"],
            wait=False,
            exclusive=False,
            image=template["ContainerSpec"]["Image"],
            replicas=spec["Mode"]["Replicated"]["Replicas"],
            labels=spec["Labels"],
            mounts=[_lower_keys(one) for one in template["ContainerSpec"]["Mounts"]],
            placement=_lower_keys(template.get("Placement", {})) or None,
            update_config=self._build_update_config(spec["Name"]) or None,
        )


def _name_key(source: str) -> str:
    """Return how a Compose file refers to a volume or a host path."""
    return source.removeprefix(PREFIX).replace(SLOT, "slot")


def _lower_keys(value: Json) -> Json:
    return {key.lower(): one for key, one in value.items()}


def _list_declared(spec: Json) -> tuple[Json, list[Json], str]:
    """Return the parts of a spec in which a protection of its data could be stored."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or []
    return spec.get("Labels") or {}, mounts, spec.get("UpdateConfig", {}).get("Order", "")
