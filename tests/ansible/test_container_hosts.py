"""The decisions of swarm_test_hosts. tests/example runs it with a real engine."""

import json
import os
import shlex
from pathlib import Path

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.action import swarm_test_hosts
from ansible_collections.swarm.cluster.plugins.modules.swarm_test_hosts import DOCUMENTATION
from ansible_collections.swarm.cluster.plugins.plugin_utils import container_hosts, local_engine

HOST = {"name": "a", "groups": ["managers"], "vars": {}}
PARAMS = {"name": "shop", "directory": "/d", "state": "present", "hosts": [HOST]}


@pytest.fixture
def docker(tmp_path, monkeypatch):
    """Replace the docker command with a shell script."""

    def install(script):
        (tmp_path / "docker").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "docker").chmod(0o755)

    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    return install


def test_documentation_has_the_arguments():
    def simplify(options):
        keys = ("type", "required", "default", "choices", "elements")
        return {
            name: ([*map(option.get, keys)], simplify(option.get("options") or option.get("suboptions", {})))
            for name, option in options.items()
        }

    assert simplify(yaml.safe_load(DOCUMENTATION)["options"]) == simplify(swarm_test_hosts.ARGUMENTS)


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"name": "../shop"}, "the name '../shop' must be"),
        ({"hosts": [HOST | {"name": "A_1"}]}, "the name 'A_1' must be"),
        ({"hosts": [HOST, HOST]}, "a is listed twice"),
        ({"hosts": [HOST | {"vars": {"ansible_host": "other"}}]}, "cannot set ansible_host"),
        ({"hosts": None}, "at least one host"),
        ({"directory": ""}, "directory is empty"),
    ],
)
def test_invalid_option_is_rejected(change, error):
    assert container_hosts.list_problems(PARAMS) == []
    (problem,) = container_hosts.list_problems(PARAMS | change)
    assert error in problem


def test_inventory_accepts_only_the_recorded_host_keys():
    inventory = container_hosts.build_inventory({"shop-a": HOST}, {"shop-a": "192.0.2.9"}, Path("/my keys"))
    assert inventory["all"]["children"] == {"managers": {"hosts": {"shop-a": {}}}}
    options = shlex.split(inventory["all"]["hosts"]["shop-a"]["ansible_ssh_common_args"])
    assert {"StrictHostKeyChecking=yes", 'UserKnownHostsFile="/my keys/known_hosts"'} <= set(options)


def test_remote_engine_is_refused_without_a_request(docker, tmp_path):
    docker(f'echo "$1" >>{tmp_path}/calls; echo ssh://production.invalid')
    with pytest.raises(OSError, match=r"but docker uses ssh://production\.invalid"):
        local_engine.check_engine()
    assert (tmp_path / "calls").read_text() == "context\n"


@pytest.mark.parametrize(
    ("info", "error"),
    [
        ({"ServerErrors": ["permission denied"]}, "permission denied"),
        ({"SecurityOptions": ["name=seccomp", "name=rootless"]}, "it is rootless"),
        ({"KernelVersion": "6.10.14-linuxkit"}, "virtual machine"),
        ({"OperatingSystem": "Docker Desktop"}, "virtual machine"),
    ],
)
def test_unsuitable_engine_is_refused(docker, info, error):
    response = json.dumps({"KernelVersion": os.uname().release, **info})
    docker(f"if [ $1 = info ]; then echo '{response}'; else echo unix:///engine.sock; fi")
    with pytest.raises(OSError, match=error):
        local_engine.check_engine()


def test_hanging_build_fails_without_printing_its_options(docker):
    docker("[ $1 = images ] || sleep 60")
    with pytest.raises(OSError, match=r"^`docker build` did not end within 0\.1 s$"):
        local_engine.ensure_image("base.invalid/debian", ["--build-arg=http_proxy=secret"], 0.1)


def test_modes_in_the_image_do_not_depend_on_the_umask(docker, tmp_path):
    listing = f"stat -c %a etc etc/docker/daemon.json usr/local/sbin/host-init >{tmp_path}/modes"
    docker(f'[ $1 = images ] && exit; for last; do :; done; cd "$last/rootfs"; {listing}')
    previous = os.umask(0o077)
    try:
        local_engine.ensure_image("base.invalid/debian", [], 60)
    finally:
        os.umask(previous)
    assert (tmp_path / "modes").read_text().split() == ["755", "644", "755"]


@pytest.fixture
def bridge_filter(tmp_path, monkeypatch):
    monkeypatch.setattr(local_engine, "BRIDGE_FILTER", tmp_path / "setting")
    return tmp_path / "setting"


def test_engine_loads_br_netfilter_once(docker, bridge_filter, tmp_path):
    docker(f'echo "$2" >>{tmp_path}/calls; case "$*" in *enable_icc=false*) touch {bridge_filter} ;; esac')
    assert [local_engine.load_bridge_filter() for _ in range(2)] == [True, False]
    assert (tmp_path / "calls").read_text().split() == ["create", "rm"]


@pytest.mark.parametrize("code", [0, 1])
def test_missing_br_netfilter_stops_before_the_build(docker, bridge_filter, tmp_path, code):
    docker(f'[ "$2" = ls ] && exit; echo "$2" >>{tmp_path}/calls; exit {code}')
    with pytest.raises(OSError, match="`sudo modprobe br_netfilter` on this machine"):
        container_hosts.ContainerHosts("shop", tmp_path).create(PARAMS | {"network": None})
    assert (tmp_path / "calls").read_text().split() == ["create", "rm"]
