"""Random stories of deployments keep the manual's promises through swarmctl, swarm_stack and the lists."""

import hashlib
import tomllib
from pathlib import Path

import pytest

from tests.lib.deployments import judge
from tests.lib.deployments.stories import FIRST_ROUGH_SEED, Edit, Service, Story, write_story
from tests.seeds import SEEDS, split_seeds

ONCE_FAILED = [
    entry["seed"]
    for entry in tomllib.loads((Path(__file__).parents[1] / "once_failed.toml").read_text())["deployments"]
]
OTHERS = range(FIRST_ROUGH_SEED, FIRST_ROUGH_SEED + SEEDS * 3)


@pytest.mark.parametrize("seed", split_seeds([*ONCE_FAILED, *OTHERS]))
def test_story_keeps_all_promises(seed):
    if report := judge.check_seed(seed):
        pytest.fail(report, pytrace=False)


def test_rollback_does_not_start_an_unproven_release_that_was_scaled_to_zero():
    edits = (
        *(Edit("add", (name, Service())) for name in ("queue", "web")),
        Edit("deploy", ()),
        Edit("set", ("queue", "image", "exits:1")),
        Edit("abandon", ()),
        Edit("rename", ("web", "api")),
        Edit("deploy", ("only=api",)),
        Edit("rollback", ()),
    )
    assert judge.judge(Story(edits), judge.WAYS[:1]) is None


def test_rollback_skips_no_deployment_for_a_service_without_replicas():
    edits = (
        *(Edit("add", (name, Service())) for name in ("queue", "jobs")),
        Edit("deploy", ()),
        Edit("set", ("queue", "release", 1)),
        Edit("abandon", ()),
        Edit("set", ("jobs", "image", "app:2")),
        Edit("deploy", ("only=jobs",)),
        Edit("deploy", ()),
        Edit("rollback", ()),
    )
    assert judge.judge(Story(edits), judge.WAYS[:1]) is None


def test_removal_that_fails_for_an_awaited_service_is_undone():
    edits = (
        Edit("add", ("db", Service())),
        Edit("add", ("api", Service(image="crash:1"))),
        Edit("deploy", ()),
        Edit("drop", ("db",)),
        Edit("deploy", ("prune", "rollback-on-failure")),
    )
    assert judge.judge(Story(edits), judge.WAYS[:1]) is None


def test_seeds_that_failed_once_keep_their_stories():
    """After a change to the choice of edits, look for seeds that tell these stories again."""
    stories = repr([write_story(seed) for seed in ONCE_FAILED[:4]])
    assert hashlib.sha256(stories.encode()).hexdigest()[:12] == "ec4ead64ae8c"
