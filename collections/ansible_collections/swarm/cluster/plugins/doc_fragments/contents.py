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
      - Labels. They replace the existing ones; if omitted, those are left unchanged.
    type: dict
  template_driver:
    description:
      - With V(golang), templates such as V({{ .Node.Hostname }}) in the content are replaced for each task.
    type: str
    choices: [golang]
"""
