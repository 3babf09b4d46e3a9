"""swarmctl and the modules refuse a file that the agent could never accept, without reading all of it."""

import io
import os
import tracemalloc

import pytest

from swarm_agent.core.objects import limits
from swarm_agent.core.objects.spec import contents
from swarm_agent.data.backups.api.backup import MAX_ARCHIVE
from swarm_agent.shared import bounded_read
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play
from tests.unit.data.backups.api.test_state_backup_commands import fail

MIB = 1 << 20
SERVICES = "services: {app: {image: registry.test/app:1}}\n"
PLAN = "stack plan shop --resolve-image=never -c"
FETCH = "fetch-backup out --repository /srv/backups"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, size in (("large", 37 * MIB), ("huge", 1025 * MIB)):
        (tmp_path / name).touch()
        os.truncate(name, size)
    (tmp_path / "key").write_text("key")
    (tmp_path / "plain.yaml").write_text(SERVICES)
    (tmp_path / "secret.yaml").write_text(
        "services: {app: {image: registry.test/app:1, secrets: [key]}}\nsecrets: {key: {file: large}}"
    )


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("secret set key large", "large: it is larger than 1 MiB"),
        ("config set site", "standard input: it is larger than 1 MiB"),
        (f"{PLAN} large", "large: it is larger than 36 MiB"),
        (f"{PLAN} -", "standard input: it is larger than 36 MiB"),
        (f"{PLAN} secret.yaml", "large: it is larger than 36 MiB"),
        (f"{PLAN} plain.yaml --env-file large", "large: it is larger than 36 MiB"),
        ("restore huge --key-file key", "huge: it is larger than 1024 MiB"),
        ("restore key --key-file large", "large is not a key file: it is larger than 1 MiB"),
        (f"{FETCH} --password-file large", "large: it is larger than 1 MiB"),
        (f"{FETCH} --password-file key --env-file large", "large: it is larger than 1 MiB"),
    ],
)
def test_command_refuses_a_large_file(tmp_path, capsys, monkeypatch, command, error):
    async def scenario(home):
        assert error in await fail(home, capsys, *command.split())

    with (tmp_path / "large").open() as large:
        monkeypatch.setattr("sys.stdin", large)
        play(tmp_path, scenario)


@pytest.mark.parametrize(
    ("module", "options"),
    [
        ("swarm_secret", {"data_src": "large"}),
        ("swarm_config", {"data_src": "large"}),
        ("swarm_stack", {"compose": ["large"]}),
        ("swarm_stack", {"compose": ["secret.yaml"]}),
        ("swarm_service", {"image": "registry.test/app:1", "env_files": ["large"]}),
    ],
)
def test_module_refuses_a_large_file(tmp_path, capsys, module, options):
    async def scenario(home):
        result = await Modules(home, capsys).run(module, name="shop", **options)
        assert "it is larger than" in result["msg"]

    play(tmp_path, scenario)


def test_limits_admit_all_that_the_agent_accepts():
    assert max(contents.LIMITS.values()) <= bounded_read.MAX_CONTENT_BYTES
    assert limits.STACK_BODY * 3 // 4 <= bounded_read.MAX_PROJECT_FILE_BYTES
    assert MAX_ARCHIVE <= bounded_read.MAX_BACKUP_BYTES


@pytest.mark.parametrize("size", [0, MIB, 2 * MIB - 1, 2 * MIB])
def test_input_up_to_the_limit_is_read_whole(size):
    data = os.urandom(size)
    assert bounded_read.read_stream(io.BytesIO(data), 2 * MIB) == data


def test_endless_input_is_refused():
    with pytest.raises(bounded_read.InputTooLarge):
        bounded_read.read_file("/dev/zero", MIB)


def test_neither_a_small_nor_a_refused_file_takes_the_memory_of_the_limit():
    tracemalloc.start()
    try:
        assert bounded_read.read_file("key", bounded_read.MAX_BACKUP_BYTES) == b"key"
        with pytest.raises(bounded_read.InputTooLarge):
            bounded_read.read_file("huge", bounded_read.MAX_BACKUP_BYTES)
        assert tracemalloc.get_traced_memory()[1] < 16 * MIB
    finally:
        tracemalloc.stop()
