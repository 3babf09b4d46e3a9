"""The collection's definition of a host and its check of an engine, importable without Ansible."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "collections"))

from ansible_collections.swarm.cluster.plugins.plugin_utils import local_engine

__all__ = ["local_engine"]
