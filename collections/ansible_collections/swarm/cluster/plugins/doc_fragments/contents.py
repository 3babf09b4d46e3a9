# SPDX-License-Identifier: Apache-2.0
"""The options that secrets and configs have in common."""

from __future__ import annotations


class ModuleDocFragment:
    DOCUMENTATION = r"""
options:
  state:
    description:
      - Whether it should exist. It cannot be removed while a service uses it.
    type: str
    choices: [present, absent]
    default: present
  data:
    description:
      - The content. Required to create one, unless O(data_src) is given; if both are omitted, the content is left unchanged.
      - If it differs from the current version, it becomes a new version.
    type: str
  data_is_b64:
    description:
      - Whether O(data) is encoded in base64, as binary data has to be. Line breaks are ignored.
    type: bool
    default: false
  data_src:
    description:
      - A file on the host with the content.
    type: path
  labels:
    description:
      - Labels. They replace the existing ones, except that of a stack; if omitted, those are left unchanged.
    type: dict
  force:
    description:
      - Remove it and create it again if O(template_driver) differs. Changed content is stored without this option, and equal content never is.
    type: bool
    default: false
    version_added: 0.9.0
  rolling_versions:
    description:
      - Store each new content under a new name, C(NAME_v1), C(NAME_v2) and so on, as C(community.docker) does. The result has the current name and id.
    type: bool
    default: false
    version_added: 0.9.0
  versions_to_keep:
    description:
      - With O(rolling_versions), how many of these names to keep; V(-1) keeps all.
        One that a service or a stack's last good deployment uses is removed by a later run.
    type: int
    default: 5
    version_added: 0.9.0
  template_driver:
    description:
      - With V(golang), templates such as V({{ .Node.Hostname }}) in the content are replaced for each task.
    type: str
    choices: [golang]
"""
