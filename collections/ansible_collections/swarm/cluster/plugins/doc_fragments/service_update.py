# SPDX-License-Identifier: Apache-2.0
"""The options of swarm_service that decide how a specification is applied."""

from __future__ import annotations


class ModuleDocFragment:
    DOCUMENTATION = r"""
options:
  exclusive:
    description:
      - With V(false), omitted options keep their values, as a task that only releases an image needs.
      - If unset, a task with O(image) fails before any change if it omits an option that an earlier task has
        declared. Of a service that this module has no record of, every option but O(replicas) counts.
      - With V(true), the task is the whole specification, so that omitted options return to the defaults of a
        new service. O(image) is required.
      - V(true) keeps the digest of an unchanged image, assigned ports, registry credentials, the count of
        an autoscaled service or with O(replicas=-1), and the labels and constraints of a stack, a
        maintenance or a migration.
    type: bool
    version_added: 0.9.0
  recreate:
    description:
      - Remove the service and create it again if its mode differs from O(mode), which cannot be changed
        otherwise.
    type: bool
    default: false
  resolve_image:
    description:
      - When to resolve the image tag to a digest, so that all nodes run the same image.
      - V(changed) asks if O(image) differs from the service's image. V(always) or V(true) asks every time,
        V(never) or V(false) leaves it to the nodes.
    type: raw
    default: changed
  registry_auth:
    description:
      - Credentials for the image's registry, passed to the nodes that pull it. Changing them restarts no
        task.
      - C(swarmctl registry login) stores credentials for all services.
    type: dict
    suboptions:
      username:
        description: User name.
        type: str
        required: true
      password:
        description: Password or token.
        type: str
        required: true
  with_registry_auth:
    description:
      - Without O(registry_auth), use this host's C(docker login) credentials for the registry of O(image).
    type: bool
    default: false
    version_added: 0.9.0
  force_update:
    description: Replace all tasks even if nothing else changes.
    type: bool
    default: false
"""
