"""Which errors of a restic without distinct exit codes allow creating the repository."""

import asyncio
import contextlib

import pytest

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.node.backup_steps import open_repository
from swarm_agent.data.backups.repository import restic
from swarm_agent.data.node.processes import VolumeError


@pytest.mark.parametrize(
    ("cause", "missing"),
    [
        ("Stat: The specified key does not exist.", True),
        ("Stat: b2_download_file_by_name: 404: ", True),
        ("blob.GetProperties: HEAD https://example.com/config\n---\nRESPONSE 404: 404 Not Found", True),
        ("service.Objects.Get: storage: object doesn't exist", True),
        ("conn.Object: Object Not Found", True),
        ("Lstat: file does not exist", True),
        ("blob.GetProperties: storage: service returned error: StatusCode=404, ErrorCode=404 The", True),
        ("<config/> does not exist", True),
        ("stat /backups/db/config: no such file or directory", True),
        ("blob.GetProperties: storage: service returned error: StatusCode=403, ErrorCode=403", False),
        ('service.Objects.Get: Get "https://example.com": oauth2: cannot fetch token: 404 Not Found', False),
        ('service.Objects.Get: Get "https://example.com": open /token: no such file or directory', False),
        ("Lstat: permission denied", False),
        ("Stat: Access Denied.", False),
        ("Stat: 401 ", False),
        ("Stat: b2_download_file_by_name: 403: ", False),
        ("Stat: The AWS Access Key Id you provided does not exist in our records.", False),
        ("Stat: dial tcp: lookup s3.example.com: no such host", False),
    ],
)
def test_only_a_confirmed_absence_counts_as_missing(tmp_path, monkeypatch, cause, missing):
    output = f"banner: file not found\nFatal: unable to open config file: {cause}\nIs there a repository"
    (tmp_path / "restic").write_text(f"#!/bin/sh\ncat >&2 <<'END'\n{output}\nEND\nexit 1\n")
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(VolumeError) as caught:
        asyncio.run(restic.ResticRepository(str(tmp_path), "db", "secret", {}, tmp_path).list_snapshots())
    assert isinstance(caught.value, restic.RepositoryMissing) is missing


@pytest.mark.parametrize(
    ("cause", "refused"),
    [
        ("Stat: 401 ", True),
        ("unexpected HTTP response (401): 401 Unauthorized", True),
        ("Stat: Access Denied.", True),
        ("Stat: b2_download_file_by_name: 403: ", True),
        ("blob.GetProperties: storage: service returned error: StatusCode=403, ErrorCode=403", True),
        ("Stat: The AWS Access Key Id you provided does not exist in our records.", True),
        ('Head "http://nas:401/401/config": dial tcp 192.0.2.1:403: connect: connection refused', False),
        ("unexpected HTTP response (503): 503 Service Unavailable", False),
    ],
)
def test_refused_credentials_are_named_as_the_cause(tmp_path, monkeypatch, cause, refused):
    output = f"Fatal: unable to open config file: {cause}\nIs there a repository"
    (tmp_path / "restic").write_text(f"#!/bin/sh\ncat >&2 <<'END'\n{output}\nEND\nexit 1\n")
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(VolumeError, match="cannot open repository") as caught:
        asyncio.run(restic.ResticRepository(str(tmp_path), "db", "secret", {}, tmp_path).list_snapshots())
    assert ("the storage refuses the credentials" in str(caught.value)) is refused


@pytest.mark.parametrize(("key", "opens"), [("a", True), ("a #b", True), ("other", False)])
def test_key_that_looks_like_a_comment_still_opens_the_storage(tmp_path, monkeypatch, key, opens):
    refuse = "echo 'Fatal: unable to open config file: Stat: Access Denied.' >&2; exit 1"
    (tmp_path / "restic").write_text(f"#!/bin/sh\n[ \"$B2_KEY\" = '{key}' ] || {{ {refuse}; }}\necho []\n")
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    step = VolumeStep(id="1", action="check", volume="db", password=b"a", environment=b"B2_KEY=a #b")
    repository = open_repository(step, BackupPolicy(repository=str(tmp_path), secret="password"), tmp_path)
    with contextlib.nullcontext() if opens else pytest.raises(VolumeError, match="refuses the credentials"):
        assert asyncio.run(repository.list_snapshots()) == []
