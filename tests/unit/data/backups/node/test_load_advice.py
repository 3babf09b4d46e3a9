"""What a failed load advises."""

from pathlib import PurePosixPath
from types import SimpleNamespace

import pytest

from swarm_agent.data.backups.node.dumps.scratch import describe_failure
from swarm_agent.data.backups.node.postgres import layout
from swarm_agent.data.node.processes import VolumeError


def test_dump_of_another_major_version_leads_to_a_backup_and_not_a_restore():
    root = PurePosixPath()
    with pytest.raises(VolumeError) as raised:
        layout._choose_source(SimpleNamespace(major="16"), {root: "15"}, root)
    assert describe_failure(raised.value) == (
        "the restored data is from PostgreSQL 15, but the service's image has 16; "
        "if the service has changed on purpose, make a new backup"
    )
