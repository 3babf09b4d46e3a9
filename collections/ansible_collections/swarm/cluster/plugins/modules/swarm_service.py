#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a service."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_service
short_description: Manage swarm services
version_added: 0.1.0
description:
  - Creates, updates or removes a service, and waits until it has converged.
  - The service gets the current version of each secret and config that the task names, unless one of its labels selects a version.
  - A task with O(image) that omits an option of an earlier task fails, unless O(exclusive) resets or keeps that option.
    Other omitted options are left unchanged, so that a service scaled by hand or by other tools keeps its size.
  - A list or mapping replaces the existing one; an empty one clears it. The options under O(placement), O(limits), O(reservations),
    O(restart_config), O(update_config), O(rollback_config) and O(healthcheck) are set individually.
  - If the task fails or times out, a job starts no further task. A task that is running is not interrupted, and the message names it.
  - If an unchanged service has failed, its failed tasks are retried, or its job runs again. An update that failures have paused is resumed
    once these tasks run.
  - Must run on a manager. Use C(delegate_to) if the play is for other hosts.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.owner
  - swarm.cluster.service
  - swarm.cluster.service_update
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: partial
    details:
      - O(force_update=true) replaces the tasks every time, and O(resolve_image=always) follows a tag that has moved.
options:
  name:
    description:
      - Name of the service.
    type: str
    required: true
  state:
    description:
      - Whether the service should exist.
      - V(rolled_back) returns it to O(revision), or else to its previous specification unless its last change was a rollback.
      - V(stopped), V(started) and V(restarted) act on an existing service, as C(swarmctl stop), C(start) and C(restart) do. They take none
        of its settings, and return only RV(changes).
      - A stopped service keeps its data and its count. V(present) starts it again.
    type: str
    choices: [present, absent, rolled_back, started, stopped, restarted]
    default: present
  revision:
    description:
      - With O(state=rolled_back), the revision to restore, as RV(revision) returned it. Its labels and its count stay as they are.
    type: int
    version_added: 0.9.0
  force:
    description:
      - Let the change interrupt a running migration or upgrade of data. Otherwise the change waits for that, or fails.
      - To replace the tasks although nothing has changed, use O(force_update).
    type: bool
    default: false
    version_added: 0.10.0
  show_values:
    description:
      - Show the values of variables, commands and driver options in the diff and in RV(service). They may be secret.
    type: bool
    default: false
    version_added: 0.8.0
  wait:
    description:
      - Wait until the service has converged or, with O(state=absent), its tasks have stopped.
      - The module fails if the rollout is paused or rolled back, if its tasks keep failing, or if another update supersedes it.
        The message names the cause, with the task's last log lines.
    type: bool
    default: true
  wait_timeout:
    description: Timeout in seconds. The default does not count the time in which a new image may be upgrading its data.
    type: int
    default: 600
  resume:
    description:
      - The RV(resume) value of a run that timed out or did not wait, with the same other options. The module then only waits and changes nothing.
    type: dict
  will_resume:
    description:
      - A later run continues the wait with O(resume), so a timeout does not abandon a job. The action plugin sets this while it waits in steps.
    type: bool
    default: false
    version_added: 0.13.0
requirements:
  - swarm-agent 0.14 or later on the manager
seealso:
  - module: swarm.cluster.swarm_service_info
    description: Read the state of a service and its tasks.
  - module: swarm.cluster.swarm_stack
    description: Deploy several services from a Compose file.
  - module: swarm.cluster.swarm_network
    description: Create the networks that a service joins.
  - module: swarm.cluster.swarm_secret
    description: Create or rotate a secret.
  - module: swarm.cluster.swarm_config
    description: Create or change a config.
  - module: swarm.cluster.swarm_registry_login
    description: Let all nodes pull from a private registry.
  - module: swarm.cluster.swarm_node
    description: Set the node labels that placement uses.
  - module: swarm.cluster.swarm_route_info
    description: Wait until an HTTPS route is ready.
  - module: swarm.cluster.swarm_job
    description: Run a job now, and get its output.
  - module: swarm.cluster.swarm_exec
    description: Run a command in a task.
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Run a web server with three replicas
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.4
    exclusive: true
    replicas: 3
    publish:
      - published_port: 80
        target_port: 8080
    update_config:
      order: start-first
      failure_action: rollback

- name: Run a service that gets each new version of its secret
  swarm.cluster.swarm_service:
    name: api
    image: registry.example.org/api:2.0
    secrets:
      - secret_name: db-password

- name: Set arguments and variables, mount a config, and join a network
  swarm.cluster.swarm_service:
    name: worker
    image: registry.example.org/worker:2.0
    args: [--queue, mail]
    env:
      LOG_LEVEL: info
    configs:
      - config_name: worker-settings
        filename: /etc/worker.toml
    networks: [backend]

- name: Run a database that waits for the node with its volume
  swarm.cluster.swarm_service:
    name: db
    image: postgres:17
    env:
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
    secrets:
      - secret_name: db-password
    mounts:
      - type: volume
        source: db-data
        target: /var/lib/postgresql/data
    networks: [backend]

- name: Serve a site over HTTPS from the hosts in swarm_proxies
  swarm.cluster.swarm_service:
    name: shop
    image: registry.example.org/shop:3.1
    labels:
      swarm-agent.http.hosts: shop.example.org
      swarm-agent.http.port: "8000"

- name: Publish a port only on localhost
  swarm.cluster.swarm_service:
    name: admin
    image: registry.example.org/admin:1.0
    publish:
      - host_ip: 127.0.0.1
        published_port: 8081
        target_port: 8080

- name: Spread replicas over the workers of all zones, and limit their resources
  swarm.cluster.swarm_service:
    name: search
    image: registry.example.org/search:1.2
    replicas: 4
    placement:
      constraints: [node.role == worker]
      preferences:
        - spread: node.labels.zone
    reservations:
      cpus: 0.5
      memory: 256M
    limits:
      memory: 512M

- name: Run one task on every node, with a directory of the host
  swarm.cluster.swarm_service:
    name: log-shipper
    image: registry.example.org/log-shipper:1.0
    mode: global
    mounts:
      - type: bind
        source: /var/log
        target: /host/log
        readonly: true

- name: Run a job every day at 03:00 UTC
  swarm.cluster.swarm_service:
    name: report
    image: registry.example.org/report:1.0
    mode: replicated-job
    labels:
      swarm-agent.schedule: "0 3 * * *"

- name: Update the web server one healthy task at a time
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.5
    exclusive: false
    healthcheck:
      test: [CMD, curl, --fail, "http://localhost:8080/"]
      interval: 5s
    update_config:
      parallelism: 1
      monitor: 30s

- name: Deploy a new image that was pushed under the same tag
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.5
    exclusive: false
    resolve_image: always

- name: Scale the web server, and leave its other options unchanged
  swarm.cluster.swarm_service:
    name: web
    replicas: 5

- name: Undo its last update
  swarm.cluster.swarm_service:
    name: web
    state: rolled_back

- name: Restart it
  swarm.cluster.swarm_service:
    name: web
    state: restarted

- name: Remove it
  swarm.cluster.swarm_service:
    name: web
    state: absent
"""

RETURN = r"""
service:
  description: The service as the API returns it, after the change; empty when it is absent. Values that may be secret need O(show_values).
  returned: success
  type: dict
  sample: {"ID": "k55byvyv9qp3vxxh3m1tlyhdz", "Spec": {"Name": "web"}}
changes:
  description: The paths in the specification that changed, or would change.
    V(Retry) stands for another attempt of a failed service, or the start of a stopped one.
  returned: success
  type: list
  elements: str
  sample: ["TaskTemplate.ContainerSpec.Image", "Mode.Replicated.Replicas"]
reset:
  description: The paths that changed, or would change, only because the task omits them. They include single entries of lists and mappings.
  returned: success, when O(state=present)
  type: list
  elements: str
  sample: ["EndpointSpec.Ports", "TaskTemplate.ContainerSpec.Env.DEBUG"]
  version_added: 0.9.0
changed_variables:
  description: The names of the environment variables that were added, changed or removed, or would be.
  returned: success, when O(state=present)
  type: list
  elements: str
  sample: ["LOG_LEVEL"]
  version_added: 0.8.0
revision:
  description: The number of the service's revision after the change.
  returned: success, outside check mode, unless O(state=absent)
  type: int
  version_added: 0.9.0
rebuilt:
  description: Whether O(recreate) has replaced the service, or would.
  returned: success
  type: bool
  version_added: 0.9.0
awaited:
  description: The condition that was still pending at the timeout.
  returned: on timeout
  type: str
  sample: "service web has converged: 2 of 3 tasks run"
resume:
  description: Pass this as O(resume) to wait for this change later.
  returned: on timeout, and with O(wait=false) outside check mode
  type: dict
  sample: {"id": "k55byvyv9qp3vxxh3m1tlyhdz", "stale": {}}
state_text:
  description: The service's progress, in one sentence.
  returned: success, when O(wait=true)
  type: str
  sample: 3 of 3 tasks run
"""
