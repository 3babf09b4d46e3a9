#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a stack."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_stack
short_description: Deploy, roll back or remove a stack from Compose files
version_added: 0.1.0
description:
  - Deploys or removes a stack, atomically, and waits until the services that it has changed have converged.
  - Fails if one of them fails, with the cause and the task's last log lines, or if another change supersedes the deployment.
    A run that changes nothing reports on the latest deployment.
  - If the task fails or times out, a job starts no further task. A task that is running is not interrupted, and the message names it.
  - If an unchanged service has failed, its failed tasks are retried, or its job runs again. An update that failures have paused is resumed
    once these tasks run.
  - What it deploys is the same as with C(docker stack deploy) and C(swarmctl stack deploy), so all three can be used on one stack.
  - Variables in the files come from O(secret_variables), the task's C(environment) and O(env_files), in this order of precedence.
  - With O(project_dir), services with C(build:) are built on the controller, and their images are uploaded to the managers.
  - Files and folders that are mounted by a relative path travel with the deployment, and are writable without C(:ro).
    A missing or empty folder becomes a volume.
    A path that exists on a node stays a bind mount, so use O(project_dir) for files that all nodes need.
  - A writable mount that the Compose file lists under C(x-swarm-data) receives its files only once.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.owner
attributes:
  check_mode:
    support: full
    details:
      - The diff shows where tasks would run.
      - Images are built, but not uploaded.
  diff_mode:
    support: full
  idempotent:
    support: full
options:
  name:
    description:
      - Name of the stack.
    type: str
    required: true
  state:
    description:
      - V(absent) removes the stack with its services, networks, secrets and configs. Volumes stay, except with O(remove_volumes).
      - V(rolled_back) returns its services to O(deployment). Jobs do not run again. Volumes stay as they are,
        except that the files return which later deployments have replaced or deleted in a writable relative mount.
      - V(stopped), V(started) and V(restarted) act on the deployed services, as C(swarmctl stop), C(start) and C(restart) do, and read no files.
        V(restarted) always reports a change.
      - A stopped service keeps its data and its count. V(present) starts it again.
    type: str
    choices: [present, absent, rolled_back, started, stopped, restarted]
    default: present
  services:
    description:
      - The services to stop, start or restart, by their names in the Compose file. By default, all of them.
      - A one-time service that has completed runs again only if it is listed here.
    type: list
    elements: str
    default: []
    version_added: 0.10.0
  scale:
    description:
      - Numbers of replicas, by the services' names in the Compose file.
      - With O(state=present), they replace those of the files. With O(state=started), they last until the next deployment.
    type: dict
    version_added: 0.10.0
  force:
    description:
      - Let the change interrupt a running migration or upgrade of data. Otherwise the change waits for that, or fails.
    type: bool
    default: false
    version_added: 0.10.0
  remove_volumes:
    description:
      - With O(state=absent), also delete the stack's volumes on all nodes, once its tasks have stopped.
      - Backups, host paths, external volumes, volumes with a driver or options, and those that another stack uses are kept.
        So are the volumes of a stack that was removed earlier.
    type: bool
    default: false
    version_added: 0.10.0
  deployment:
    description:
      - With O(state=rolled_back), the number of the deployment to restore, as M(swarm.cluster.swarm_stack_info) lists it.
    type: int
    version_added: 0.6.0
  rollback_on_failure:
    description:
      - Have the swarm undo the whole deployment if one of the services or jobs that it changes fails. The module then fails, too.
    type: bool
    default: false
    version_added: 0.6.0
  compose:
    description:
      - A list of Compose files, or a single one. Each is a path on the host, a file's text as a lookup returns it, or a mapping. Later entries
        override earlier ones.
      - Relative paths in a file begin at the first file's directory, those in a first text or mapping at C(/).
    type: raw
  env_files:
    description:
      - Files with variables for the Compose files, such as C(.env). Paths are found like those of O(compose), and later files override earlier ones.
      - Like C(docker stack deploy), and unlike C(swarmctl), the module reads no such file by default. It warns if the Compose files use
        variables that only a C(.env) beside the first one has. An empty list turns that warning off.
    type: list
    elements: str
    version_added: 0.9.0
  project_dir:
    description:
      - A directory on the controller, relative to the playbook's. Relative paths in O(compose) begin there.
      - All files, environment variables and registry credentials are then the controller's instead of the host's.
      - Services with C(build:) and without C(image:) need this option, and the C(docker) command on the controller.
    type: str
    version_added: 0.6.0
  build:
    description:
      - Also build the services that have both C(build:) and C(image:). Needs O(project_dir).
    type: bool
    default: false
    version_added: 0.6.0
  engine:
    description:
      - The controller's Docker context, or the URL, of the engine that builds. Needs O(project_dir).
      - By default it is the controller's own, also if C(DOCKER_HOST) or the current context names a swarm.
    type: str
    version_added: 0.6.0
  prepared:
    description:
      - Internal. The action plugin passes the project from O(project_dir) in this file.
    type: path
    version_added: 0.6.0
  request:
    description:
      - Internal. The action plugin sends its requests for O(project_dir) through the module.
    type: dict
    version_added: 0.8.0
  secret_variables:
    description:
      - Variables for the Compose files whose values are not logged, and are masked in the result.
      - They override the task's C(environment), which C(sudo) writes to the host's journal and C(-vvv) prints.
      - The diff then names the changed fields without their values.
    type: dict
  show_values:
    description:
      - Show the values of variables, commands and driver options in the diff. They may be secret.
      - With O(secret_variables), the diff shows no values in any case.
    type: bool
    default: false
    version_added: 0.8.0
  profiles:
    description:
      - Profiles whose services are included.
    type: list
    elements: str
    default: []
  prune:
    description:
      - Remove services that are no longer in O(compose).
    type: bool
    default: false
  only:
    description:
      - Deploy only these services, by their names in the Compose file, with the jobs that they wait for and the networks, secrets and configs that they use.
      - All other services keep their deployed definition, and their versions of the stack's secrets and configs.
      - It cannot be empty or combined with O(prune).
    type: list
    elements: str
    version_added: 0.12.0
  allow_empty:
    description:
      - Relative mounts, such as V(./dist), that may be missing or an empty folder although their contents are deployed. The module fails otherwise.
      - V(.env) allows unset variables to replace deployed values, by empty ones or by their defaults. The module fails otherwise.
      - Paths begin at the first Compose file's directory.
    type: list
    elements: str
    default: []
    version_added: 0.10.0
  send_files:
    description:
      - Relative mounts that have become data volumes, and whose local files are to be copied into these from now on.
      - A volume keeps its other files, and a copy of each that is replaced.
    type: list
    elements: str
    default: []
    version_added: 0.10.0
  replace_files:
    description:
      - Deploy even if that replaces a file which a service has changed in a writable relative mount, or if the node cannot check that.
        The module fails otherwise, also in check mode.
      - The volume keeps a copy of each replaced file, and a rollback brings it back.
    type: bool
    default: false
    version_added: 0.13.0
  follow_external:
    description:
      - Give the services the current version of each external secret and config, unless one of their labels selects a version.
        The stack's own secrets and configs always reach its services.
      - With V(false), they keep their versions. That removes the labels which record newer versions, so the jobs with such a label run again.
    type: bool
    default: true
    version_added: 0.9.0
  resolve_image:
    description:
      - Whether to resolve image tags to digests, so that all nodes run the same image.
      - V(changed) keeps the digest of a service whose image is named as before. It cannot be combined with O(project_dir).
      - The default is V(always), but a recognized database server keeps the digest of an unchanged tag.
    type: str
    choices: [always, changed, never]
  with_registry_auth:
    description:
      - Send this host's C(docker login) credentials to the nodes. C(DOCKER_AUTH_CONFIG) and credential helpers count, too.
    type: bool
    default: false
  strict:
    description:
      - Fail instead of warning about unsupported Compose options.
    type: bool
    default: false
  detach:
    description:
      - Do not wait for the result.
    type: bool
    default: false
  absent_retries:
    description:
      - With O(state=absent), wait up to this many times O(absent_retries_interval) for the stack's tasks to stop, and fail if they have not.
    type: int
    default: 0
    version_added: 0.9.0
  absent_retries_interval:
    description:
      - The seconds that each of O(absent_retries) allows.
    type: int
    default: 1
    version_added: 0.9.0
  wait_timeout:
    description:
      - Timeout in seconds. The default does not count the time in which a new image may be upgrading its data.
    type: int
    default: 600
  resume:
    description:
      - The RV(resume) value of a run that timed out or was detached. The module then only waits and changes nothing.
    type: dict
  will_resume:
    description:
      - A later run continues the wait with O(resume), so a timeout does not abandon a job. The action plugin sets this while it waits in steps.
    type: bool
    default: false
    version_added: 0.13.0
seealso:
  - module: swarm.cluster.swarm_stack_info
    description: List stacks and their deployments.
  - module: swarm.cluster.swarm_service
    description: Manage a single service without a Compose file.
  - module: swarm.cluster.swarm_secret
    description: Create or rotate an external secret.
  - module: swarm.cluster.swarm_registry_login
    description: Let all nodes pull from a private registry.
  - module: swarm.cluster.swarm_route_info
    description: Wait until an HTTPS route is ready.
  - module: swarm.cluster.swarm_exec
    description: Run a command in a task.
  - module: swarm.cluster.swarm_volume_backup
    description: Back up volumes.
  - module: swarm.cluster.swarm_volume_move
    description: Move the data of a stack to another node.
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Deploy a stack from a file on the host
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    prune: true
    secret_variables:
      DB_PASSWORD: "{{ vault_db_password }}"
  environment:
    TAG: "1.4"

- name: Build a project on the controller, and deploy it without a registry
  swarm.cluster.swarm_stack:
    name: shop
    project_dir: ../shop
    compose:
      - compose.yaml

- name: Deploy an inline Compose definition
  swarm.cluster.swarm_stack:
    name: cache
    compose:
      - services:
          redis:
            image: redis:7

- name: Deploy with an override file and an env file, and roll back on failure
  swarm.cluster.swarm_stack:
    name: shop
    project_dir: ../shop
    compose:
      - compose.yaml
      - compose.production.yaml
    env_files: [.env]
    rollback_on_failure: true

- name: Preview the deployment of a template
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - "{{ lookup('ansible.builtin.template', 'compose.yaml.j2') }}"
  check_mode: true
  diff: true

- name: Serve a site over HTTPS from a worker, with a volume and an existing secret
  swarm.cluster.swarm_stack:
    name: wiki
    compose:
      - services:
          web:
            image: registry.example.org/wiki:2.3
            volumes: ["pages:/data"]
            secrets: [wiki-key]
            deploy:
              placement:
                constraints: [node.role == worker]
              labels:
                swarm-agent.http.hosts: wiki.example.org
                swarm-agent.http.port: "8000"
        volumes:
          pages: {}
        secrets:
          wiki-key:
            external: true

- name: Deploy the newest image of every tag, also for databases
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    resolve_image: always

- name: Deploy one service, and leave the others as they are
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    only: [web]

- name: Return a stack to its third deployment
  swarm.cluster.swarm_stack:
    name: shop
    state: rolled_back
    deployment: 3

- name: Stop a stack's worker until the next deployment
  swarm.cluster.swarm_stack:
    name: shop
    state: stopped
    services: [worker]

- name: Scale a service until the next deployment
  swarm.cluster.swarm_stack:
    name: shop
    state: started
    services: [web]
    scale:
      web: 5

- name: Restart a service
  swarm.cluster.swarm_stack:
    name: shop
    state: restarted
    services: [web]

- name: Remove a stack, and keep its volumes
  swarm.cluster.swarm_stack:
    name: cache
    state: absent
"""

RETURN = r"""
changes:
  description: The changes, or the predicted changes in check mode.
  returned: success
  type: list
  elements: str
  sample: ["create service shop_web", "update service shop_db"]
changed_variables:
  description: The names of the environment variables that were added, changed or removed, by updated service.
  returned: success, after a deployment or rollback
  type: dict
  sample: {"shop_web": ["LOG_LEVEL"]}
  version_added: 0.8.0
files:
  description: The paths of the Compose files that were read, and of the files that they refer to.
  returned: when O(state=present)
  type: list
  elements: str
  sample: ["/srv/shop/compose.yaml", "/srv/shop/.env"]
  version_added: 0.8.0
held_back:
  description: The services of the Compose files that were not deployed.
  returned: with O(only)
  type: list
  elements: str
  sample: ["shop_db"]
  version_added: 0.12.0
live_files:
  description:
    - The files of writable relative mounts that the change deletes, replaces or brings back, or would in check mode. They also cause warnings.
    - The C(action) is V(deleted), V(replaced), V(restored), V(exchanged), or V(unchecked) if the node is unavailable or too old.
  returned: when there are such files
  type: list
  elements: dict
  sample: [{"action": "replaced", "path": "/data/db.json", "volume": "shop_dir.data.Files", "node": "node1"}]
  version_added: 0.10.0
reason:
  description: The manager's code for the cause.
  returned: when the deployment has failed or was superseded
  type: str
  sample: superseded
  version_added: 0.8.0
awaited:
  description: The condition that was still pending at the timeout.
  returned: on timeout
  type: str
  sample: "stack shop has converged: shop_web is updating, 1 of 2 new tasks run, 1 old task still runs"
resume:
  description: Pass this as O(resume) to wait for this change later.
  returned: on timeout, and with O(detach=true) outside check mode
  type: dict
  sample: {"changed": ["shop_web"]}
services:
  description: The stack's services with their progress; empty in check mode, and if the stack is absent.
  returned: success
  type: list
  elements: dict
  sample: [{"Name": "shop_web", "State": "converged", "Running": 2, "Wanted": 2}]
data:
  description:
    - Where the stack's data is, or would be in check mode. The loss of one of the C(nodes) stops the stack.
    - If the data could be on fewer nodes, C(command) moves it, as does M(swarm.cluster.swarm_volume_move) with C(stack).
  returned: when the stack has data and the swarm has several nodes
  type: dict
  sample: {"nodes": ["node1"], "volumes": ["shop_data"], "text": "stack shop needs node1, which has its data", "command": ""}
  version_added: 0.10.0
backups:
  description:
    - The stack's data, each with the C(method) of its backups, or the C(problem) that it has none, unless it is C(excluded).
    - C(last) is the result of its last backup before this task, with the C(state) V(succeeded), V(failed) or V(none).
      A failure causes a warning, but no change.
    - Its C(id) is that of the newest stored backup, which is an earlier one after a failure.
  returned: after a deployment or rollback, also in check mode, once the swarm or the stack uses backups
  type: list
  elements: dict
  sample:
    - name: shop_data
      kind: volume
      method: a dump of PostgreSQL
      problem: ""
      excluded: false
      last: {state: succeeded, age_seconds: 7200, error: "", id: 5cbcea09, text: "the last backup succeeded 2h ago (5cbcea09, 41 MiB)"}
  version_added: 0.10.0
standbys:
  description:
    - What C(x-swarm-standbys) does for the stack. Each of the C(groups) has the C(state) V(current), V(waiting) or V(unprotected).
    - C(price) states what the standbys cost. C(gaps) and C(excluded) state what would not survive the loss of a server.
  returned: when the stack has standby groups
  type: dict
  sample: {"groups": [{"volumes": ["shop_data"], "node": "node1", "standbys": ["node2"], "state": "current"}], "gaps": []}
  version_added: 0.10.0
urls:
  description: The URLs of the stack's HTTPS routes, by service. In check mode, they are at most those that exist already.
  returned: success
  type: dict
  sample: {"shop_web": ["https://shop.example.com"]}
  version_added: 0.9.0
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _outcome, _ownership
from ansible_collections.swarm.cluster.plugins.module_utils._stack_module import REQUIRED_IF, StackModule, build_argument_spec


def main():
    module = _ownership.OwningModule(
        "stack", {}, argument_spec=build_argument_spec(), supports_check_mode=True, required_if=REQUIRED_IF
    )
    _outcome.finish(module, "swarm_stack " + module.params["name"], StackModule(module).run)


if __name__ == "__main__":
    main()
