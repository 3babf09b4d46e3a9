"""Declares a site's services through one of the clients. Only standbys and backups need labels."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

from tests.lib.data_judge.layout import DATABASE, DUPLICATE, is_path
from tests.lib.data_judge.stories import PATH
from tests.lib.deployments.clients import Result
from tests.lib.deployments.swarm import PREFIX, STACK, Json
from tests.lib.sim_cluster import service_spec

if TYPE_CHECKING:
    from tests.lib.data_judge.site import JudgedSite

# Shorter than the defaults, because a story's CPU time grows with its simulated time.
GRACE_S, INTERVAL_S, MAX_LOSS_S = 30, 15, 90
LABEL = "swarm-agent.volume."
NAMESPACE = {"com.docker.stack.namespace": STACK}


class SiteClient:
    def __init__(self, site: JudgedSite, name: str) -> None:
        self.site, self.story, self.layout, self.name = site, site.story, site.layout, name

    def deploy(self, replicas: dict[str, int]) -> Result:
        """``replicas``: by service; the default is one."""
        wanted = {service: replicas.get(service, 1) for service in self.site.list_services()}
        if self.name in ("swarmctl", "swarm_stack"):
            return self._deploy_stack(wanted)
        present = {one["Spec"]["Name"] for one in self.site.call("GET", "/services")}
        for service in sorted(present - wanted.keys()):
            self.site.call("DELETE", f"/services/{service}")
        for service, count in wanted.items():
            spec = self._build_spec(service, count)
            result = self._run_module(spec) if self.name == "swarm_service" else self._send(spec, present)
            if not result.is_ok:
                return result
        return Result(True, "")

    def scale(self, count: int) -> Result:
        """Scale the database."""
        if self.name == "swarmctl":
            return self.site.run(f"scale --detach --stack {STACK} {DATABASE}={count}")
        if self.name != "docker service":
            return self.deploy({DATABASE: count})
        spec = self.site.call("GET", f"/services/{DATABASE}")["Spec"]
        return self._send(spec | {"Mode": {"Replicated": {"Replicas": count}}}, {DATABASE})

    def create_duplicate(self) -> Result:
        mounts = self.layout.list_mounts([self.layout.name_data("data")])
        spec = service_spec(DUPLICATE, 1, self.site.name_image(DATABASE), Container={"Mounts": mounts})
        return self._send(spec, set())

    def _build_timing(self, names: list[str]) -> dict[str, str]:
        if not self.story.failover or PATH in names:
            return {}
        labels = {"failover": self.story.failover, "replication-interval": f"{INTERVAL_S}s"}
        if self.story.failover == "auto":
            labels |= {"failover.grace-period": f"{GRACE_S}s", "failover.max-loss": f"{MAX_LOSS_S}s"}
        return {LABEL + key: value for key, value in labels.items()}

    def _get_order(self, service: str) -> str:
        return self.story.order if service == DATABASE else ""

    def _build_compose_service(self, service: str, replicas: int) -> Json:
        names = self.site.list_services()[service]
        parts = ((one.get("Source"), one["Target"]) for one in self.layout.list_mounts(names))
        deploy: Json = {"replicas": replicas, "labels": self._build_timing(names)}
        if order := self._get_order(service):
            deploy["update_config"] = {"order": order}
        return {
            "image": self.site.name_image(service),
            "restart": "always",
            "volumes": [":".join(filter(None, one)).removeprefix(PREFIX) for one in parts],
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
            "volumes": {name.removeprefix(PREFIX): {} for name in sources if name and not is_path(name)},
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
        if order := self._get_order(service):
            more["UpdateConfig"] = {"Order": order}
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
                site.altered.append(f"{_list_declared(spec)} became {_list_declared(stored)}")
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
            update_config=_lower_keys(spec.get("UpdateConfig", {})) or None,
        )


def _lower_keys(value: Json) -> Json:
    return {key.lower(): one for key, one in value.items()}


def _list_declared(spec: Json) -> tuple[Json, list[Json], str]:
    """Return the parts of a spec in which a protection of its data could be stored."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or []
    return spec.get("Labels") or {}, mounts, spec.get("UpdateConfig", {}).get("Order", "")
