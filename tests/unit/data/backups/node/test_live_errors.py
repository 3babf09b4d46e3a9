"""Which of restic's errors fail a backup of files that are in use."""

import json
from pathlib import Path

import pytest

from swarm_agent.data.backups.node.live.source import find_problem


@pytest.mark.parametrize(
    ("error", "path", "is_changed", "is_problem"),
    [
        ({"Op": "lstat", "Err": 2}, "file", False, False),
        ({"message": "open file: no such file or directory"}, "file", False, False),
        ({}, "gone", False, False),
        ({}, "file", True, False),
        ({}, "file", False, True),
        ({"Op": "read", "Err": 5}, "file", True, True),
        ({"message": "read file: input/output error"}, "file", True, True),
    ],
)
def test_live_backup_may_lack_only_files_that_changed(tmp_path, error, path, is_changed, is_problem):
    (tmp_path / "file").touch()
    started = (tmp_path / "file").stat().st_ctime_ns + (not is_changed)
    line = json.dumps(
        {"message_type": "error", "error": error, "during": "archival", "item": f"/v/_data/{path}"}
    )
    assert bool(find_problem(line, tmp_path, Path("/v/_data"), started)) == is_problem
