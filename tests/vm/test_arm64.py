"""An arm64 worker in the swarm of an x86-64 manager, which has the oldest kernel that is tested."""

import dataclasses
import json

import pytest

from devtools.hosts.acceptance import DOCKER, SERVICE

ERRORS = ("cannot update rules through netlink", "cannot monitor traffic", "could not be set up", "Traceback")

pytestmark = pytest.mark.part("vm-arm64")


def test_arm64_worker_runs_a_multi_platform_service(acceptance):
    # Raft's usual timers would take much of an emulated processor.
    acceptance = dataclasses.replace(
        acceptance, variables=acceptance.variables | {"swarm_agent_timing": "wan"}
    )
    manager, worker = acceptance.numbers
    assert acceptance.ssh(manager, "uname -r").startswith("5.10.")
    acceptance.install()
    nodes = json.loads(acceptance.ssh(manager, f"{DOCKER} node inspect $({DOCKER} node ls --quiet)"))
    architectures = {node["Spec"]["Role"]: node["Description"]["Platform"]["Architecture"] for node in nodes}
    assert architectures == {"manager": "x86_64", "worker": "aarch64"}

    acceptance.deploy()
    (service,) = json.loads(acceptance.ssh(manager, f"{DOCKER} service inspect {SERVICE}"))
    platforms = service["Spec"]["TaskTemplate"]["Placement"]["Platforms"]
    assert {platform["Architecture"] for platform in platforms} == {"amd64", "arm64"}
    acceptance.check_service()

    for number in (manager, worker):
        journal = acceptance.ssh(number, "journalctl --quiet --output=cat --unit='swarm-agent*'")
        assert journal
        assert [text for text in ERRORS if text in journal] == []

    acceptance.check_second_run()
    acceptance.reset()
