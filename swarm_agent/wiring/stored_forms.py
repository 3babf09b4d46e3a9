"""The readers of old forms that every node needs. ``wiring.conversions`` has those of a leader."""

from __future__ import annotations

from swarm_agent.core.extensions import StoredForms
from swarm_agent.core.migrations import files
from swarm_agent.core.migrations.replay import AnyReleaseReader

STORED_FORMS = StoredForms(AnyReleaseReader(), files.convert_config, files.rename_keys, files.recode_config)
