"""pytest plugin: puts each test in one part of one tier, and skips those that this machine cannot run."""

import os

import pytest

from devtools.parts import PARTS, find_missing, is_ci

PART = pytest.StashKey()

# Prefixes of test ids. The longest match decides, unless the test has a `part` marker.
PLACES = {
    "tests/": "unit",
    "tests/unit/api/test_flags_table.py::test_every_flag": "cluster-core",  # needs the docker CLI
    "tests/browser/": "browser",
    "tests/browser/test_pages.py::test_every_page_for_everybody": "browser-long",
    "tests/browser/test_pictures.py": "browser-long",
    "tests/install/": "install",
    "tests/vm/": "vm",
    "tests/load/": "load",
    "tests/load/test_office_screen.py": "screen",
    "tests/load/test_saturation.py": "saturated",
    "tests/sim/": "sim-quick",
    "tests/sim/test_found_by_chance.py": "sim-scripted",
    "tests/sim/test_lost_leaders.py": "sim-scripted",
    "tests/sim/test_planted_cluster_bugs.py": "sim-scripted",
    "tests/sim/test_planted_lies.py": "sim-scripted",
    "tests/sim/test_rogue_worker.py": "sim-scripted",
    "tests/sim/test_sim_damage.py": "sim-scripted",
    "tests/sim/test_sim_doctor.py": "sim-scripted",
    "tests/sim/test_sim_keys.py": "sim-scripted",
    "tests/sim/test_sim_life.py": "sim-scripted",
    "tests/sim/test_sim_what_if.py": "sim-scripted",
    "tests/sim/test_update_leader_loss.py": "sim-scripted",
    "tests/cluster/": "cluster-core",
    "tests/cluster/test_access.py": "cluster-api",
    "tests/cluster/test_alerts.py": "cluster-api",
    "tests/cluster/test_api_clients.py": "cluster-api",
    "tests/cluster/test_current_docker.py": "cluster-api",
    "tests/cluster/test_dashboard_live.py": "cluster-api",
    "tests/cluster/test_flags.py": "cluster-api",
    "tests/cluster/test_machine_engine.py": "cluster-api",
    "tests/cluster/test_modules.py": "cluster-api",
    "tests/cluster/test_observing.py": "cluster-api",
    "tests/cluster/test_stacks.py": "cluster-api",
    "tests/cluster/test_task_exec.py": "cluster-api",
    "tests/cluster/test_what_if.py": "cluster-api",
    "tests/cluster/test_containers.py": "cluster-services",
    "tests/cluster/test_contents.py": "cluster-services",
    "tests/cluster/test_fencing.py": "cluster-services",
    "tests/cluster/test_orchestration.py": "cluster-services",
    "tests/cluster/test_placement.py": "cluster-services",
    "tests/cluster/test_planted_secrets.py": "cluster-services",
    "tests/cluster/test_updates.py": "cluster-services",
    "tests/cluster/test_certificates.py": "cluster-faults",
    "tests/cluster/test_external_ca.py": "cluster-faults",
    "tests/cluster/test_half_a_manager.py": "cluster-faults",
    "tests/cluster/test_host_faults.py": "cluster-faults",
    "tests/cluster/test_keys.py": "cluster-faults",
    "tests/cluster/test_mixed_releases.py": "cluster-faults",
    "tests/cluster/test_raft_real_time.py": "cluster-faults",
    "tests/cluster/test_raft_thread.py": "cluster-faults",
    "tests/cluster/test_rescue.py": "cluster-faults",
    "tests/cluster/test_rpc_strangers.py": "cluster-faults",
    "tests/cluster/test_silence.py": "cluster-faults",
    "tests/cluster/test_storms.py": "cluster-faults",
    "tests/cluster/test_attached_containers.py": "cluster-network",
    "tests/cluster/test_cut_off.py": "cluster-network",
    "tests/cluster/test_doctor.py": "cluster-network",
    "tests/cluster/test_encrypted_networks.py": "cluster-network",
    "tests/cluster/test_host_networks.py": "cluster-network",
    "tests/cluster/test_lan.py": "cluster-network",
    "tests/cluster/test_networks.py": "cluster-network",
    "tests/cluster/test_ports.py": "cluster-network",
    "tests/cluster/test_task_identity.py": "cluster-network",
    "tests/cluster/test_raft_processes.py": "cluster-random",
    "tests/cluster/test_random_operations.py": "cluster-random",
    "tests/cluster/network/": "cluster-network",
    "tests/cluster/network/test_data_path.py": "cluster-core",
    "tests/cluster/network/test_many_descriptors.py": "cluster-core",
    "tests/cluster/network/test_watch.py": "cluster-core",
}


def find_part(item):
    if marker := item.get_closest_marker("part"):
        (name,) = marker.args
        if name not in PARTS or PARTS[name].command:
            raise pytest.UsageError(f"{item.nodeid}: {name!r} is not a pytest part")
        return PARTS[name]
    name = PLACES[max(filter(item.nodeid.startswith, PLACES), key=len)]
    markers = {marker.name for marker in item.iter_markers()}
    if PARTS[name].tier == "quick" and markers & {"host", "engine"}:
        name = "cluster-core"
    elif name == "sim-quick" and "slow" in markers:
        name = "sim-raft" if "raft" in item.path.name else "sim-cluster"
    return PARTS[name]


def split_seeds(seeds, part, quick=1):
    """Parameters of which the first ``quick`` run in the quick tier, and the rest in ``part``."""
    return [
        pytest.param(seed, marks=pytest.mark.part("sim-quick" if index < quick else part))
        for index, seed in enumerate(seeds)
    ]


def pytest_addoption(parser):
    names = [name for name, part in PARTS.items() if not part.command]
    parser.addoption("--part", choices=names, help="run only the tests of this part")


@pytest.hookimpl(tryfirst=True)  # -m must see the tier markers
def pytest_collection_modifyitems(config, items):
    wanted = config.getoption("part")
    paths = {(config.invocation_params.dir / arg).resolve() for arg in config.args}
    quick_only = paths <= {config.rootpath / "tests"} and not (wanted or config.option.markexpr)
    has_timeout = config.getoption("timeout") is not None or "PYTEST_TIMEOUT" in os.environ
    selected, deselected = [], []
    for item in items:
        if not item.nodeid.startswith("tests/"):  # Molecule's belong to their scenario
            selected.append(item)
            continue
        part = item.stash[PART] = find_part(item)
        if any(item.get_closest_marker(other.tier) for other in PARTS.values()):
            raise pytest.UsageError(f"{item.nodeid}: tiers follow from parts; use pytest.mark.part(NAME)")
        item.add_marker(part.tier)
        if not has_timeout and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(part.timeout))
        keep = part.tier == "quick" if quick_only else wanted in (None, part.name)
        (selected if keep else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if PART in item.stash and (reason := find_missing(item.stash[PART].needs)):
        pytest.skip(reason)


def _fail_skip_in_ci(report):
    if is_ci() and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith("not applicable"):
            report.outcome, report.longrepr = "failed", f"skipped with CI=true: {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return _fail_skip_in_ci((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _fail_skip_in_ci((yield))
