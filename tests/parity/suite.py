"""Runs scenarios and sequences on a swarm, and stores their results."""

from pathlib import Path

import yaml

from tests.parity import api_scenarios, container_scenarios, spellings
from tests.parity.compare import find_unexplained, is_from_engine_29
from tests.parity.sequences import run_batch
from tests.parity.session import Session, clean_up

RECORDINGS = Path(__file__).with_name("recordings")
SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (
        api_scenarios.cluster,
        api_scenarios.services,
        api_scenarios.secrets,
        api_scenarios.networks,
        api_scenarios.filters,
        api_scenarios.events,
        spellings.spellings,
        container_scenarios.tasks,
        container_scenarios.attached,
        container_scenarios.outcomes,
        container_scenarios.updates,
        container_scenarios.cli,
    )
}
RECORDED = {name: name for name in SCENARIOS} | {"sequences": range(4)}


def run(hosts, case, expected=None):
    """Run a scenario, given by name, or the sequences of a batch, given as seeds. Returns results by name."""
    sessions = [Session(name, hosts, expected and expected[name]) for name in list_names(case)]
    try:
        if isinstance(case, str):
            SCENARIOS[case](*sessions)
        else:
            run_batch(hosts, dict(zip(case, sessions, strict=True)))
    finally:
        clean_up(hosts)
    return {session.name: session.results for session in sessions}


def check(expected, results, engine_major=28):
    """``engine_major``: the engine that gave ``results``, if ``expected`` is a recording."""
    found = [one for name in expected for one in find_unexplained(name, expected[name], results[name])]
    found = [one for one in found if engine_major < 29 or not is_from_engine_29(one)]
    assert not found, "differences from Docker Swarm:\n" + "\n".join(map(str, found))


def list_names(case):
    return [case] if isinstance(case, str) else [f"sequence-{seed}" for seed in case]


def load(case, folder=RECORDINGS):
    return {
        name: yaml.load((folder / f"{name}.yml").read_text(), yaml.CSafeLoader) for name in list_names(case)
    }


def save(results, folder=RECORDINGS):
    folder.mkdir(parents=True, exist_ok=True)
    for name, observations in results.items():
        text = yaml.dump(
            observations, Dumper=yaml.CSafeDumper, sort_keys=False, default_flow_style=None, width=100
        )
        (folder / f"{name}.yml").write_text(text)
