"""What a manager needs for the rows of earlier releases. Workers do not import this module.

To add a conversion, write a pure function from a row to a row, and list it here:

- It returns an equal row for its own result, and for whatever the running code writes. One that could misread
  present rows sets ``is_below_previous``.
- It sets only fields that the previous release knows, and causes no task to be replaced.
- The old field stays in its struct. A follower's snapshot would otherwise drop it before the leader has
  converted the row.
- Its test reads a recorded row of ``tests/fixtures/releases``, and asserts the converted value.
"""

from __future__ import annotations

from functools import partial

from swarm_agent.core.manager.extensions import ManagerMigrations
from swarm_agent.core.migrations import causes, certificates, conversion, rows
from swarm_agent.core.migrations.conversion import RowConversion
from swarm_agent.core.migrations.filled_values import record_defaults, remove_defaults
from swarm_agent.core.objects.stored.records import Attachment, Node, Service, Stack, Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.data import migrations as data
from swarm_agent.stacks import migrations as stacks
from swarm_agent.wiring.stored_forms import STORED_FORMS

# Kinds are converted in this order, so a conversion can read the converted rows of the kinds above it.
CONVERSIONS: tuple[RowConversion, ...] = (
    RowConversion(Node, causes.convert_node),
    RowConversion(Node, rows.convert_trouble),
    RowConversion(Attachment, causes.convert_attachment),
    RowConversion(Task, causes.convert_task),
    RowConversion(ManagedVolume, data.convert_choice),
    RowConversion(ManagedVolume, data.convert_deadlines),
    RowConversion(ManagedVolume, data.convert_damage),
    RowConversion(Service, data.convert_paused_update),
    RowConversion(Service, causes.convert_update),
    RowConversion(Service, rows.convert_logins),
    RowConversion(Service, partial(rows.convert_service_specs, record_defaults), is_below_previous=True),
    RowConversion(Service, partial(rows.convert_service_specs, remove_defaults)),
    RowConversion(Stack, partial(rows.convert_stack_specs, record_defaults), is_below_previous=True),
    RowConversion(Stack, partial(rows.convert_stack_specs, remove_defaults)),
    RowConversion(Stack, stacks.convert_deployments),
    RowConversion(Stack, stacks.convert_awaited),
    RowConversion(Stack, stacks.convert_repeated),
)

MIGRATIONS = ManagerMigrations(
    reader=STORED_FORMS.state,
    list_writes=partial(conversion.list_writes, CONVERSIONS),
    convert_state=partial(conversion.convert_state, CONVERSIONS),
    is_last_certificate=certificates.is_last_certificate,
)
