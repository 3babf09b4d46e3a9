"""Images that managers store, and their way to the nodes' engines. See ``docs/design/images.md``.

This file imports nothing, because ``builds`` also runs inside Ansible.
"""
