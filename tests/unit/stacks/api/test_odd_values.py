"""An odd value in any field of a Compose file, or in any label, gets a message of ours."""

# ruff: noqa: F811 - fixtures
import copy
import json
import re
import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarm_agent.core.objects.command_words import split_command
from swarm_agent.core.objects.labels.declarations import OPTIONS
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

ODD = {
    "nul": "a\0",
    "digits": "9" * 5000,
    "other digits": "²٣",
    "infinite": "1e999",
    "large": 10**30,
    "long": "/a" * 50_000,
}
_PYTHON = re.compile(r"internal error|Traceback|[a-z]Error\b|Exceeds the limit|invalid literal|embedded null")
WEB = {
    "image": "web:1",
    "command": "serve",
    "user": "1",
    "working_dir": "/",
    "hostname": "web",
    "env_file": "key.txt",
    "label_file": "key.txt",
    "environment": {"A": "a"},
    "extra_hosts": ["a=192.0.2.1"],
    "dns": ["192.0.2.1"],
    "cpus": "1",
    "mem_limit": "1g",
    "shm_size": "1g",
    "pids_limit": 9,
    "oom_score_adj": 1,
    "stop_signal": "TERM",
    "stop_grace_period": "1s",
    "restart": "always",
    "devices": ["/dev/null"],
    "tmpfs": ["/t"],
    "sysctls": {"net.core.somaxconn": "9"},
    "ulimits": {"nofile": 9},
    "healthcheck": {"test": "true", "interval": "1s", "retries": 1},
    "logging": {"driver": "json-file", "options": {"max-file": "1", "max-size": "1m"}},
    "ports": ["80:80", {"target": 81, "published": "81", "host_ip": "127.0.0.1"}],
    "volumes": [
        "data:/a",
        {"type": "bind", "source": "/srv", "target": "/b"},
        {"type": "volume", "source": "data", "target": "/c", "volume": {"subpath": "c"}},
        {"type": "tmpfs", "target": "/d", "tmpfs": {"size": "1m", "mode": "0700"}},
    ],
    "secrets": [{"source": "key", "target": "k", "uid": "1", "gid": "1", "mode": "0400"}],
    "networks": {"default": {"aliases": ["www"]}},
    "deploy": {
        "replicas": 1,
        "placement": {"constraints": ["node.role==manager"], "max_replicas_per_node": 1},
        "update_config": {"parallelism": 1, "max_failure_ratio": 0},
        "resources": {"reservations": {"cpus": "0.1", "memory": "9m"}},
    },
}
FILE = {
    "services": {"web": WEB, "more": {"extends": {"file": "more.yaml", "service": "base"}}},
    "include": ["empty.yaml"],
    "volumes": {"data": {"name": "data", "driver_opts": {"device": "/srv/a", "type": "none", "o": "bind"}}},
    "secrets": {"key": {"file": "key.txt"}},
    "networks": {
        "default": {
            "driver_opts": {"com.docker.network.driver.mtu": "1400"},
            "ipam": {"config": [{"subnet": "10.9.0.0/24"}]},
        }
    },
    "x-swarm-standbys": 0,
}


def list_paths(node, *path):
    if not isinstance(node, dict | list):
        return [path]
    keys = node if isinstance(node, dict) else range(len(node))
    return [one for key in keys for one in list_paths(node[key], *path, key)]


async def plan(s, path=(), value=None):
    parent = document = copy.deepcopy(FILE)
    for key in path[:-1]:
        parent = parent[key]
    if path:
        parent[path[-1]] = value
    s.write("key.txt", "A=1")
    s.write("more.yaml", "services: {base: {image: 'web:1'}}")
    s.write("empty.yaml", "services: {}")
    s.write("compose.yaml", json.dumps(document, ensure_ascii=False))
    try:
        return await s.ctl("plan", "shop")
    except Exception as error:  # noqa: BLE001 - to list them all
        return f"Traceback {error!r:.200}"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ODD)
def test_field(shop, kind):
    async def story(s):
        assert "exit" not in await plan(s)
        texts = {path: await plan(s, path, ODD[kind]) for path in list_paths(FILE)}
        assert not {path: text[-200:] for path, text in texts.items() if _PYTHON.search(text)}

    shop(story)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ODD)
def test_label(shop, kind):
    async def story(s):
        texts = {}
        for name in OPTIONS:
            labels = {f"swarm-agent.{name}": str(ODD[kind])}
            spec = {"Name": "web", "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}
            texts[name] = str(await s.home.ask("POST", "/swarm-agent/plan", spec))
        assert not {name: text[-200:] for name, text in texts.items() if _PYTHON.search(text)}

    shop(story)


def test_wrong_field_is_named_and_its_service_still_exists(shop):
    async def story(s):
        services = {
            "db": {"image": "db:1", "extra_hosts": ["a"]},
            "web": {"image": "web:1", "depends_on": ["db"]},
        }
        s.write("compose.yaml", json.dumps({"services": services}))
        text = await s.ctl("plan", "shop")
        assert ("services.db.extra_hosts" in text, "services.web" in text) == (True, False)

    shop(story)


@given(st.text(" a\n'\"\\#", max_size=12))
def test_label_is_split_like_a_line_of_a_shell(line):
    def split(function):
        try:
            return list(function(line))
        except ValueError:
            return None

    assert split(lambda text: split_command(text, as_shell=True)) == split(shlex.split)
