"""A misspelled or misplaced key of ours gets a warning that passes --strict."""

import pytest

from swarm_agent.stacks.compose.own_keys import KEYS
from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import read_stack
from tests.unit.stacks.compose.test_standbys import read, service


@pytest.mark.parametrize(
    ("written", "intended"),
    [
        ("x-swarm-backups", "x-swarm-backup"),
        ("x-swarm-bakup", "x-swarm-backup"),
        ("x-swarm_backup", "x-swarm-backup"),
        ("x-swarm-agent-backup", "x-swarm-backup"),
        ("x-swarm-standby", "x-swarm-standbys"),
        ("x-swarm-standbies", "x-swarm-standbys"),
        ("x-standbys", "x-swarm-standbys"),
        ("x-swarm-default", "x-swarm-defaults"),
        ("x-swarm-datas", "x-swarm-data"),
        ("x-swarm-data_placement", "x-swarm-data-placement"),
    ],
)
def test_misspelled_key_gets_a_caution(written, intended):
    project = read({"db": service("data:/d")}, None, **{written: "offsite"})
    assert not project.warnings
    assert [(one.path, one.text) for one in project.cautions] == [
        (written, f"has no effect: did you mean {intended}")
    ]


@pytest.mark.parametrize("anchor", ["x-backup", "x-data", "x-defaults", "x-swarm", "x-swarm-deploy"])
def test_anchor_gets_no_caution(anchor):
    assert not read({"db": service("data:/d")}, None, **{anchor: {"replicas": 1}}).cautions


@pytest.mark.parametrize("key", KEYS)
def test_key_in_a_service_gets_a_caution(key):
    project = read({"db": service("data:/d") | {key: "offsite"}}, None)
    assert not project.warnings
    assert [one.path for one in project.cautions] == [f"services.db.{key}"]


@pytest.mark.parametrize("key", [*KEYS, "x-swarm-standby"])
@pytest.mark.parametrize(
    ("ending", "section"),
    [
        ("    deploy:\n      replicas: 1\n      ", "services.db.deploy"),
        ("    healthcheck:\n      test: [CMD, ready]\n      ", "services.db.healthcheck"),
        ("    volumes: [data:/d]\nvolumes:\n  data:\n    ", "volumes.data"),
        ("volumes:\n  unused:\n    ", "volumes.unused"),
        ("volumes:\n  outside:\n    external: true\n    ", "volumes.outside"),
        ("networks:\n  default:\n    ", "networks.default"),
        ("networks:\n  unused:\n    ", "networks.unused"),
        ("secrets:\n  key:\n    external: true\n    ", "secrets.key"),
        ("configs:\n  site:\n    content: text\n    ", "configs.site"),
    ],
)
def test_key_appended_after_trailing_spaces_gets_a_caution(ending, section, key):
    text = f"services:\n  db:\n    image: app:1\n{ending}{key}: 1\n"
    project = read_stack(Sources(files=("/c.yaml",), contents={"/c.yaml": text.encode()}), "shop")
    assert [(one.path, one.line) for one in project.cautions] == [(f"{section}.{key}", text.count("\n"))]


@pytest.mark.parametrize("key", ["x-swarm-standbys", "x-swarm-defaults", "x-swarm-backups"])
def test_key_in_an_included_file_gets_a_caution(key):
    included = f"services:\n  db:\n    image: app:1\nx-logging: 1\n{key}: 1\n"
    contents = {"/c.yaml": b"include: [/db.yaml]\n", "/db.yaml": included.encode(), "/.env": None}
    project = read_stack(Sources(files=("/c.yaml",), contents=contents), "shop")
    assert not project.warnings
    (caution,) = project.cautions
    assert (caution.file, caution.line, caution.path) == ("/db.yaml", 5, key)
    assert caution.text.endswith("in the main file")


def test_key_in_an_anchor_gets_one_caution():
    text = b"x-app: &app\n  image: app:1\n  x-swarm-standbys: 1\nservices:\n  a: *app\n  b: *app\n"
    project = read_stack(Sources(files=("/c.yaml",), contents={"/c.yaml": text}), "shop")
    assert [one.line for one in project.cautions] == [3]
