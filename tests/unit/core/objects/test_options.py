"""What labels of the prefix ``swarm-agent.`` ask for, and how a wrong one is refused."""

from __future__ import annotations

import pytest

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.declarations import Affinity, Dependency
from swarm_agent.core.objects.labels.options import Options, PreStart, Schedule, options
from swarm_agent.core.objects.spec.defaults import SECOND
from tests.lib.optional import unwrap


def asked(**labels: str) -> Options:
    return options({"swarm-agent." + k.replace("__", ".").replace("_", "-"): v for k, v in labels.items()})


def test_labels_of_others_mean_nothing() -> None:
    assert options({"traefik.enable": "true", "swarm.cronjob.enable": "true"}) == Options()


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ({"update__progress_deadline": "90s"}, Options(progress_deadline=90 * SECOND)),
        ({"restart__max_delay": "1h30m"}, Options(restart_max_delay=5400 * SECOND)),
        (
            {"schedule": "@daily", "schedule__timezone": "Asia/Tokyo"},
            Options(schedule=Schedule("@daily", "Asia/Tokyo")),
        ),
        (
            {"placement__affinity": "service==db, service!=~batch"},
            Options(affinities=(Affinity("db", True, True), Affinity("batch", False, False))),
        ),
        (
            {"depends_on": "db:healthy,cache"},
            Options(depends_on=(Dependency("db", "healthy"), Dependency("cache", "started"))),
        ),
        (
            {"pre_start": "migrate --to 'the top'"},
            Options(pre_start=PreStart(command=("migrate", "--to", "the top"))),
        ),
        ({"pre_start": '["a b", "c"]'}, Options(pre_start=PreStart(command=("a b", "c")))),
        ({"singleton": "strict"}, Options(singleton=True)),
        ({"balance": "source", "publish__tasks": "local"}, Options(balance="source", publish_tasks="local")),
        (
            {"publish__addresses": "127.0.0.1, 10.0.1.0/24,10.0.0.0/24"},
            Options(publish_addresses=("10.0.0.0/23", "127.0.0.1/32")),
        ),
    ],
)
def test_what_labels_ask_for(labels: dict[str, str], expected: Options) -> None:
    assert asked(**labels) == expected


@pytest.mark.parametrize(
    ("labels", "text"),
    [
        (
            {"rebalanse": "never"},
            "label swarm-agent.rebalanse: no such option; did you mean swarm-agent.rebalance",
        ),
        (
            {"rebalance": "often"},
            "label swarm-agent.rebalance: 'often' is not one of advise, never, on-join, continuous",
        ),
        (
            {"restart__max_delay": "5"},
            "label swarm-agent.restart.max-delay: '5' is not a duration: write it like 90s, 5m or 1h30m",
        ),
        (
            {"schedule__timezone": "UTC"},
            "label swarm-agent.schedule is missing, but other labels of its group need it",
        ),
        (
            {"min_healthy": "101%"},
            "label swarm-agent.min-healthy: '101%' is neither a number of tasks nor a percentage like 75%",
        ),
        ({"placement__affinity": "db"}, "'db' is not an affinity"),
        ({"publish__addresses": "eth0"}, "Write IPv4 addresses or subnets, such as 127.0.0.1, 10.0.0.0/24"),
        ({"publish__addresses": "10.0.0.1/24"}, "has host bits set"),
        ({"secret__db": "²"}, "'²' is not track, pin or a version number"),
        ({"pre_start": "[]"}, "the command is empty"),
        ({"pre_start": "run 'it"}, "the closing ' is missing"),
        ({"restart__max_delay": "9" * 400 + "h"}, "is longer than 292 years"),
        ({"restart__max_delay": "300000000h"}, "is longer than 292 years"),
        ({"depends_on": ":healthy"}, "names no service"),
        (
            {"secret__db": "newest"},
            "label swarm-agent.secret.db: 'newest' is not track, pin or a version number",
        ),
    ],
)
def test_a_wrong_label_is_refused_with_its_path(labels: dict[str, str], text: str) -> None:
    with pytest.raises(InvalidSpec) as caught:
        asked(**labels)
    assert text in str(caught.value)
    assert caught.value.path.startswith("Labels['swarm-agent.")


def test_versions_of_references() -> None:
    wanted = asked(secrets="track", secret__db="3", config__web="track")
    assert [wanted.version_of("secret", n) for n in ("db", "other")] == ["3", "track"]
    assert [wanted.version_of("config", n) for n in ("web", "other")] == ["track", "pin"]


def test_minimum_healthy() -> None:
    assert unwrap(asked(min_healthy="2").min_healthy).of(5) == 2
    assert unwrap(asked(min_healthy="2").min_healthy).of(1) == 1
    assert unwrap(asked(min_healthy="50%").min_healthy).of(5) == 3
