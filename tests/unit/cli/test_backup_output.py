"""``swarmctl backup`` and ``fetch-backup`` beside files that exist already."""

import os
import stat
from argparse import Namespace
from unittest import mock

import pytest

from swarm_agent.cli import backups
from swarm_agent.cli.client import Failed
from swarm_agent.cli.stacks import backups as stack_backups
from swarm_agent.cli.volumes import backups as volume_backups
from swarm_agent.cli.volumes.commands import _list_rows
from swarm_agent.data.backups.repository import state_archive


def unpack(directory, backup, key):
    with state_archive.open_buffer() as buffer:
        state_archive._pack(buffer, backup, key)
        state_archive._unpack(buffer, directory)


def test_fetch_keeps_other_backups_with_their_keys(tmp_path):
    (tmp_path / "swarm.key").write_text("own key")
    for number in (1, 2, 2):
        unpack(tmp_path, b"backup %d" % number, b"key %d" % number)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {
        "swarm.key.~1~": "own key",
        "swarm.backup.~2~": "backup 1",
        "swarm.key.~2~": "key 1",
        "swarm.backup": "backup 2",
        "swarm.key": "key 2",
    }


@pytest.mark.parametrize("before", ["key", "other"])
def test_fetched_key_is_private_and_follows_no_link(tmp_path, before):
    (tmp_path / "linked").write_text(before)
    (tmp_path / "linked").chmod(0o644)
    (tmp_path / "swarm.key").symlink_to("linked")
    unpack(tmp_path, b"backup", b"key")
    assert (tmp_path / "swarm.key").lstat().st_mode == stat.S_IFREG | 0o600
    assert (tmp_path / "linked").read_text() == before


@pytest.fixture
def back_up(tmp_path, monkeypatch):
    response = mock.Mock(status=200, length=0, read=mock.Mock(side_effect=[b"backup", b""]))
    monkeypatch.setattr(backups, "ApiConnection", lambda _: mock.Mock(getresponse=lambda: response))
    return lambda: backups.backup("", Namespace(file=tmp_path / "out", key_file=tmp_path / "key"))


def test_backup_does_not_replace_a_special_file(tmp_path, back_up):
    os.mkfifo(tmp_path / "out")
    with pytest.raises(Failed, match="not a regular file"):
        back_up()
    assert (tmp_path / "out").is_fifo()


def test_backup_does_not_write_into_an_existing_partial_file(tmp_path, back_up):
    (tmp_path / "linked").write_text("own")
    (tmp_path / "out.partial").symlink_to("linked")
    back_up()
    assert (tmp_path / "out").lstat().st_mode == stat.S_IFREG | 0o600
    assert (tmp_path / "linked").read_text() == "own"


def test_list_marks_the_default_and_other_swarms(monkeypatch, capsys):
    backup = {"ID": "1", "At": "2026-01-01T03:00:00Z", "Size": 1, "Host": "web"}
    listed = [backup, backup | {"Latest": True}, backup | {"OtherSwarm": True}]
    monkeypatch.setattr(volume_backups, "call", lambda *_: listed)
    volume_backups.list_backups(
        "", Namespace(volume="db", json=False, repository="/r", secret="", env_secret="")
    )
    ends = [line.split()[-2:] for line in capsys.readouterr().out.splitlines()]
    assert ends == [["HOST", "NOTE"], ["web", "-"], ["web", "default"], ["web", "other-swarm"]]


def test_backup_warns_that_it_has_shrunk(monkeypatch, capsys):
    last = {"ID": "2", "Size": 20, "ShrunkFrom": "1", "FormerSize": 5 << 19}
    finished = Namespace(volumes={"db": {"Name": "db", "LastBackup": last, "Warnings": []}}, results={})
    run_operation = mock.Mock(return_value=finished)
    monkeypatch.setattr(volume_backups, "run_operation", run_operation)
    volume_backups.back_up("", Namespace(volume="db", new_repository=False, accept_size=False))
    assert "backup 2 has only 20 B, but the earlier backup 1 had 2.5 MiB" in capsys.readouterr().err
    volume_backups.back_up("", Namespace(volume="db", new_repository=False, accept_size=True))
    assert run_operation.call_args.args[-1] == {"AcceptSize": True}


def test_backup_shows_its_pause_apart_from_the_line_that_scripts_read(monkeypatch, capsys):
    last = {"ID": "2", "Size": 20, "Instant": {"Size": 3 << 20, "Snapshot": False, "PauseSeconds": 0.214}}
    finished = Namespace(volumes={"db": {"Name": "db", "LastBackup": last, "Warnings": []}}, results={})
    monkeypatch.setattr(volume_backups, "run_operation", lambda *_: finished)
    volume_backups.back_up("", Namespace(volume="db", new_repository=False, accept_size=False))
    output = capsys.readouterr()
    assert output.out == "stored as 2 (20 B)\n"
    assert output.err == "db: copied 3 MiB from one instant, with a pause of 0.21 s\n"


def test_restore_names_only_the_migrations_of_its_own_volumes(capsys):
    volumes = {name: {"Kept": [], "UndoneMigrations": [{"Message": name}]} for name in ("db", "notes")}
    volume_backups.print_restored(Namespace(volumes=volumes, results={"db": {}}), "db")
    assert capsys.readouterr().err == "warning: db\n"


def test_restore_does_not_end_with_the_command_that_deletes_its_kept_copy(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "50")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    volumes = {"db": {"Kept": [{"Name": "db.kept-1", "Node": "host1"}]}}
    volume_backups.print_restored(Namespace(volumes=volumes, results={}), "db")
    assert capsys.readouterr().out.splitlines()[1:] == ["nothing deletes it automatically"]


def test_missing_volume_of_two_replicas_has_one_row():
    claims = [{"Node": "a", "NodeID": "1", "Service": "web", "Slot": slot} for slot in (1, 2)]
    empty = {"LastBackup": None, "Operation": None, "OwnerID": "", "Copies": [], "Standbys": [], "Kept": []}
    rows = _list_rows({"Name": "files", "Claims": claims, **empty}, {})
    assert [row[:4] for row in rows] == [("files", "a", "missing", "web")]


@pytest.mark.parametrize(
    ("reason", "running", "outdated", "start"),
    [
        ("running", 1, 0, ""),
        ("paused", 0, 1, ""),
        ("stopped", 0, 0, "note: the database of data is stopped"),
        ("given_up", 0, 0, "warning: the database of data was down"),
        ("crash_loop", 1, 0, "warning: the database of data was down"),
    ],
)
def test_database_that_cannot_be_dumped_is_named(monkeypatch, capsys, reason, running, outdated, start):
    stack = {
        "Backups": [{"Volume": "data", "Method": "dump", "Dumped": True, "Problem": "", "Services": ["db"]}],
        "Services": [{"Name": "db", "Reason": reason, "Running": running, "Outdated": outdated}],
    }
    monkeypatch.setattr("swarm_agent.cli.client.CommandClient.call", lambda *_, **__: stack)
    monkeypatch.setattr(stack_backups, "back_up_volume", lambda *_: ["data"])
    stack_backups.back_up("", Namespace(stack="shop", dry_run=False, partial=False))
    assert capsys.readouterr().err.partition(",")[0] == start
