"""Hides from viewers what may be secret in their own stacks. Pure.

That is environment values, commands, driver options, credentials in labels, and the output that errors quote.
Hidden values become ``HIDDEN``, so that a viewer can tell that they are set.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.ports import hide_holders
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    DriverSpec,
    Mount,
    NetworkAttachmentConfig,
    SecretSpec,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.change_records import ServiceChange
from swarm_agent.core.objects.stored.deployment_records import LEADER, Deployment, DeploymentAuthor
from swarm_agent.core.objects.stored.records import Revision, Service, Stack, Task, UpdateStatus
from swarm_agent.core.objects.stored.volume_records import DumpLoad, ManagedVolume
from swarm_agent.shared.hidden_values import hide_labels

HIDDEN: Final = "***"
# The runtime quotes a command that it cannot start, and the engine the options of a failed mount.
# The output of a dump's load can quote rows.
_QUOTING: Final = re.compile(r"(\bexec:|\bdata:|\btemplate:|; output:) .*", re.DOTALL)


def hide_in_text(text: str) -> str:
    return _QUOTING.sub(rf"\1 {HIDDEN}", redact(text)) if text else text


def hide_in_finding(finding: Finding) -> Finding:
    return replace(finding, what=_QUOTING.sub(rf"\1 {HIDDEN}", finding.what))


def hide_in_service(service: Service) -> Service:
    status = service.update_status
    return replace(
        service,
        spec=hide_in_spec(service.spec),
        previous_spec=service.previous_spec and hide_in_spec(service.previous_spec),
        update_status=status and _hide_in_update(status),
        change=_hide_in_change(service.change),
    )


def _hide_in_change(change: ServiceChange | None) -> ServiceChange | None:
    if change is None:
        return None
    return replace(change, message=hide_in_text(change.message), previous=_hide_in_change(change.previous))


def _hide_in_update(status: UpdateStatus) -> UpdateStatus:
    cause = status.stored_cause and replace(
        status.stored_cause, detail=hide_in_text(status.stored_cause.detail)
    )
    return replace(status, message=hide_in_text(status.message), stored_cause=cause)


def hide_in_spec(spec: ServiceSpec) -> ServiceSpec:
    return replace(
        spec,
        labels=hide_labels(spec.labels),
        task_template=_hide_in_template(spec.task_template),
        networks=_hide_in_networks(spec.networks),
    )


def hide_in_revision(revision: Revision) -> Revision:
    pre_start = revision.pre_start and replace(revision.pre_start, command=(HIDDEN,))
    return replace(revision, template=_hide_in_template(revision.template), pre_start=pre_start)


def hide_in_task(task: Task) -> Task:
    status = replace(
        task.status, err=hide_in_text(task.status.err), message=hide_in_text(task.status.message)
    )
    return replace(task, status=status, service_labels=hide_labels(task.service_labels))


def hide_port_holders(task: Task) -> Task:
    reasons = tuple(replace(one, best=hide_holders(one.best)) for one in task.reasons)
    err = hide_holders(task.status.err)
    if (reasons, err) == (task.reasons, task.status.err):
        return task
    return replace(task, reasons=reasons, status=replace(task.status, err=err))


def hide_holders_in_stack(stack: Stack) -> Stack:
    """The failures of deployments quote the errors of tasks."""
    return replace(stack, deployments=tuple(_edit_texts(one, hide_holders) for one in stack.deployments))


def _edit_texts(deployment: Deployment, edit: Callable[[str], str]) -> Deployment:
    edited = {
        name: replace(one, result=replace(one.result, message=edit(one.result.message)))
        for name, one in deployment.services.items()
        if one.result is not None and one.result.message
    }
    message, failure = edit(deployment.message), edit(deployment.failure)
    return replace(deployment, services=deployment.services | edited, message=message, failure=failure)


def hide_in_stack(stack: Stack) -> Stack:
    spec = replace(
        stack.spec,
        services=tuple(map(hide_in_spec, stack.spec.services)),
        secrets=tuple(map(hide_in_secret, stack.spec.secrets)),
    )
    return replace(stack, spec=spec, deployments=tuple(map(_hide_in_deployment, stack.deployments)))


def _hide_in_deployment(deployment: Deployment) -> Deployment:
    services = {
        name: replace(one, spec=hide_in_spec(one.spec), registry_auth="")
        for name, one in deployment.services.items()
    }
    return _edit_texts(replace(deployment, services=services, before={}), hide_in_text)


def hide_clients(stack: Stack) -> Stack:
    """Name only the stack's deployers, and no client's address, for those who may not read the audit log."""
    deployments = (replace(one, author=one.author and _hide_client(one.author)) for one in stack.deployments)
    return replace(stack, deployments=tuple(deployments))


def _hide_client(author: DeploymentAuthor) -> DeploymentAuthor:
    if author.deployer:
        return replace(author, client=f"identity {author.deployer}", account="")
    return author if author.client == LEADER else replace(author, client="an admin", account="")


def hide_in_secret(spec: SecretSpec) -> SecretSpec:
    return replace(spec, driver=_hide_in_driver(spec.driver))


def _hide_in_load(load: DumpLoad | None) -> DumpLoad | None:
    return load and replace(load, detail=hide_in_text(load.detail))


def hide_in_volume(volume: ManagedVolume) -> ManagedVolume:
    if known := volume.repository:
        health = replace(
            known.health, error=hide_in_text(known.health.error), damage=hide_in_text(known.health.damage)
        )
        health = replace(
            health, load=_hide_in_load(health.load), failed_load=_hide_in_load(health.failed_load)
        )
        volume = replace(volume, repository=replace(known, health=health))
    return replace(
        volume,
        verification=volume.verification and replace(volume.verification, backup=None),
        operations=tuple(replace(op, error=hide_in_text(op.error), backup=None) for op in volume.operations),
        results={
            kind: replace(op, error=hide_in_text(op.error), backup=None, load=_hide_in_load(op.load))
            for kind, op in volume.results.items()
        },
    )


def _hide_in_template(template: TaskTemplate) -> TaskTemplate:
    return replace(
        template,
        container_spec=template.container_spec and _hide_in_container(template.container_spec),
        plugin_spec=None,
        log_driver=_hide_in_driver(template.log_driver),
        networks=_hide_in_networks(template.networks),
    )


def _hide_in_container(container: ContainerSpec) -> ContainerSpec:
    check = container.healthcheck
    if check is not None and check.test and check.test != ("NONE",):
        check = replace(check, test=("CMD", HIDDEN))
    return replace(
        container,
        command=container.command and (HIDDEN,),
        args=container.args and (HIDDEN,),
        env=container.env and tuple(map(_hide_variable, container.env)),
        labels=container.labels and hide_labels(container.labels),
        healthcheck=check,
        mounts=container.mounts and tuple(map(_hide_in_mount, container.mounts)),
    )


def _hide_variable(entry: str) -> str:
    name, equals, _ = entry.partition("=")
    return f"{name}={HIDDEN}" if equals else name


def _hide_in_mount(mount: Mount) -> Mount:
    options = mount.volume_options
    if options is None:
        return mount
    driver = _hide_in_driver(options.driver_config, keep="type")  # it decides whether a volume is shared
    return replace(mount, volume_options=replace(options, driver_config=driver))


def _hide_in_networks(
    networks: tuple[NetworkAttachmentConfig, ...] | None,
) -> tuple[NetworkAttachmentConfig, ...] | None:
    return networks and tuple(replace(one, driver_opts=None) for one in networks)


def _hide_in_driver(driver: DriverSpec | None, keep: str = "") -> DriverSpec | None:
    if driver is None or not driver.options:
        return driver
    return replace(driver, options={k: v if k == keep else HIDDEN for k, v in driver.options.items()})
