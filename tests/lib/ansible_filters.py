"""Templates that use the collection's filters, in a process without Ansible's loader of collections."""

from importlib import import_module

from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar


def create_templar(variables, *filters):
    """Return a templar that has these variables, and the collection's filters of these names."""
    templar = Templar(DataLoader(), variables)
    for name in filters:
        plugin = import_module(f"ansible_collections.swarm.cluster.plugins.filter.{name}").FilterModule()
        templar._engine.environment.filters[f"swarm.cluster.{name}"] = plugin.filters()[name]
    return templar
