"""Reads a node's files with the hooks that the daemon gets from its wiring."""

from swarm_agent.core import config
from swarm_agent.core.node import membership
from swarm_agent.wiring.stored_forms import STORED_FORMS


def parse_config(path, text):
    return config.parse_config(path, text, STORED_FORMS.convert_config)


def load_config(path, *, must_exist):
    return parse_config(path, config.read_config(path, STORED_FORMS.recode_config, must_exist=must_exist))


def load_membership(directory):
    return membership.load_membership(directory, STORED_FORMS.convert_membership)
