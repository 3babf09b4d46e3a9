"""What a manager needs for the rows of earlier releases. Workers do not import this module."""

from __future__ import annotations

from functools import partial

from swarm_agent.core.manager.extensions import ManagerMigrations
from swarm_agent.core.migrations import certificates, conversion
from swarm_agent.core.migrations.conversion import RowConversion
from swarm_agent.wiring.stored_forms import STORED_FORMS

# Kinds are converted in this order, so a conversion can read the converted rows of the kinds above it.
CONVERSIONS: tuple[RowConversion, ...] = ()

MIGRATIONS = ManagerMigrations(
    reader=STORED_FORMS.state,
    list_writes=partial(conversion.list_writes, CONVERSIONS),
    convert_state=partial(conversion.convert_state, CONVERSIONS),
    is_last_certificate=certificates.is_last_certificate,
)
