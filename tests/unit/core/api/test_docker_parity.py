"""The edges of what tests/parity compares with Docker Swarm."""

import json

import pytest

from swarm_agent.core.api.docker.container_filters import ContainerFilters
from swarm_agent.core.api.docker.task_containers import restore_task_settings
from swarm_agent.core.api.template_view import render_template
from swarm_agent.core.control.revisions import revision_of
from swarm_agent.core.objects.spec import implied
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec, TaskTemplate

PARTIAL = {
    "RestartPolicy": {"Delay": 1},
    "ContainerSpec": {
        "Mounts": [{"Source": "/a", "Target": "/a"}],
        "Secrets": [{"File": {"Name": "a"}}],
        "Configs": [{"File": {"Name": "b", "Mode": 0}}],
        "Privileges": {"SELinuxContext": {}},
        "Ulimits": [{"Name": "core"}],
    },
}
STORED = normalise(PARTIAL, TaskTemplate)
TASK = {"com.docker.swarm.task.id": "t1", "swarm-agent.cluster.id": "c"}


def identify(template):
    return revision_of("s", ServiceSpec(task_template=template), ()).id


def read_back():
    return normalise(json.loads(json.dumps(render_template(STORED))), TaskTemplate)


def test_template_sent_back_keeps_its_revision():
    shown = read_back()
    assert shown.restart_policy.condition == "any"
    assert shown.container_spec.secrets[0].file.mode == 0o444
    assert shown.container_spec.configs[0].file.mode == 0
    assert identify(implied.keep_stored(shown, STORED)) == identify(STORED)
    assert identify(implied.keep_stored(STORED, shown)) == identify(shown)


def test_changes_to_and_from_an_implied_value_apply():
    never = normalise(PARTIAL | {"RestartPolicy": {"Condition": "none"}}, TaskTemplate)
    assert implied.keep_stored(never, STORED).restart_policy.condition == "none"
    assert implied.keep_stored(STORED, never).restart_policy.condition == "any"


def test_limit_counts_filtered_containers():
    filters = ContainerFilters({"filters": '{"is-task":{"true":true},"name":{"a":true}}', "limit": "1"})
    assert filters.query == {"filters": '{"name":{"a":true}}', "all": "1"}
    rows = [{"Id": "plain"}, {"Id": "new", "Labels": TASK}, {"Id": "old", "Labels": TASK}]
    assert filters.apply(rows) == [rows[1]]


@pytest.mark.parametrize(("value", "count"), [("53", 0), ("53/udp", 1), ("50-53/udp", 1), ("54-60/udp", 0)])
def test_port_filter_takes_ranges_and_protocols(value, count):
    filters = ContainerFilters({"filters": json.dumps({"publish": [value]})})
    assert len(filters.apply([{"Ports": [{"PublicPort": 53, "PrivatePort": 55, "Type": "udp"}]}])) == count


@pytest.mark.parametrize(
    "text", ["[", '{"is-task":["maybe"]}', '{"is-task":["1","0"]}', '{"publish":["9-1"]}', '{"expose":1}']
)
def test_malformed_filters_reach_the_engine(text):
    assert ContainerFilters({"filters": text}).query == {"filters": text}


def test_mounts_of_the_user_stay_visible():
    own = [
        {"Source": "/srv/hosts", "Destination": "/etc/hosts"},
        {"Source": "/hosts/t1", "Destination": "/a"},
    ]
    added = {"Source": "/run/swarm-agent/contents/t1/secret-0", "Destination": "/run/secrets/a"}
    shown = {"Labels": TASK, "Mounts": [*own, added]}
    restore_task_settings(shown, None)
    assert shown["Mounts"] == own
