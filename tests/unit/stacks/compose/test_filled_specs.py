"""A stored service keeps the defaults that 0.12 filled into its spec, and no other service gets any."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control import filled_values
from swarm_agent.core.control.filled_values import record_defaults
from swarm_agent.core.control.scheduler.start_order import get_stated_order
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.kept_volumes import AFFINITY, UNREAD_IMAGE, set_mounts
from swarm_agent.core.objects.labels.options import DEFAULTS, LOGS, START_TIMEOUT
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import STACK_LABEL, DefaultedValues, Mount, ServiceSpec
from swarm_agent.stacks.compose.filled_specs import complete_partial, keep_filled, omit_filled

EPHEMERAL = "swarm-agent.ephemeral-volumes"
ROUTE = {"swarm-agent.http.hosts": "shop.example.com", "swarm-agent.http.port": "80"}
CHECKS = {LOGS: "rotate", "swarm-agent.ready-path": "auto", "swarm-agent.update.route-errors": "fail"}
DATA = {"Type": "volume", "Source": "data", "Target": "/data"}
KEPT = {"Type": "volume", "Source": "shop_web_var-www-html-a1ad5a_{{.Task.Slot}}", "Target": "/var/www/html"}
HTML = ("/var/www/html",)
BOTH_FORMS = pytest.mark.parametrize("is_converted", [False, True])


def build(labels=(), mounts=(), image="a", template=(), **fields):
    template = {"ContainerSpec": {"Image": image, "Mounts": list(mounts)}, **dict(template)}
    labels = {DEFAULTS: "recommended", **dict(labels)}
    return normalise({"Name": "shop_web", "Labels": labels, "TaskTemplate": template, **fields}, ServiceSpec)


def record(spec, labels, is_converted=False, **orders):
    if is_converted:  # it was stored without a record
        return record_defaults(spec)
    return replace(spec, defaulted=DefaultedValues(labels=tuple(labels), **orders))


def store_routed(is_converted=False):
    config = {"Parallelism": 1, "Order": "start-first"}
    spec = build(ROUTE | CHECKS, UpdateConfig=config, RollbackConfig=config)
    return record(spec, CHECKS, is_converted, update_order=True, rollback_order=True)


def store_data(*mounts, is_converted=False):
    filled = {AFFINITY: "require", LOGS: "rotate"}
    return record(build(filled, mounts), filled, is_converted)


def deploy(spec, stored=None):
    written = filled_values.prepare_write(keep_filled(spec, stored), stored)
    assert filled_values.prepare_write(written, stored) == written
    return written


def update_with_docker(stored, mounts=()):
    return filled_values.prepare_write(replace(set_mounts(stored, mounts), defaulted=None), stored)


def list_kept(spec):
    return list(kept_volumes.list_kept(spec.name, spec.task_template))


@pytest.mark.parametrize("spec", [build(ROUTE), build(mounts=[DATA, {"Type": "volume", "Target": "/own"}])])
def test_new_service_is_stored_as_it_was_stated(spec):
    assert deploy(spec) == deploy(spec, deploy(spec)) == spec


@BOTH_FORMS
def test_unchanged_file_gives_the_stored_spec(is_converted):
    pairs = [
        (build(ROUTE, RollbackConfig={"Parallelism": 1}), store_routed(is_converted)),
        (build(mounts=[DATA]), store_data(DATA, is_converted=is_converted)),
        (build(), store_data(KEPT, is_converted=is_converted)),
    ]
    for stated, stored in pairs:
        assert deploy(stated, stored) == deploy(omit_filled(stored), stored) == stored
        assert replace(omit_filled(stored), defaulted=None, task_template=stated.task_template) == stated


@pytest.mark.parametrize("choice", ["docker", None])
def test_kept_volume_and_its_affinity_need_no_record(choice):
    """A switch back left them, and backups added them with Docker's defaults too."""
    labels = {DEFAULTS: choice} if choice else {}
    stored = replace(build(mounts=[KEPT]), labels={**labels, AFFINITY: "require"})
    assert deploy(replace(build(), labels=labels), stored) == stored


@pytest.mark.parametrize(
    ("spec", "kept"),
    [
        (build(image="b"), HTML),
        (build({DEFAULTS: "docker"}), HTML),
        (build(mounts=[{"Type": "volume", "Target": "/var/www/html/"}]), HTML),
        (build({EPHEMERAL: "/var/www/html"}), ()),
        (build({EPHEMERAL: "all"}, [KEPT]), ()),
        (build(mounts=[{**KEPT, "Source": "html"}]), ()),
        (build(Mode={"Global": {}}), ()),
    ],
)
def test_kept_volume_stays_while_its_path_has_data(spec, kept):
    assert tuple(list_kept(deploy(spec, store_data(KEPT)))) == kept


def test_label_of_an_unread_image_ends_with_that_image():
    stored = deploy(build())
    stored = replace(stored, labels={**stored.labels, UNREAD_IMAGE: "a"})
    assert deploy(build(), stored) == stored
    assert deploy(build(image="b"), stored).labels == omit_filled(stored).labels == build().labels


@pytest.mark.parametrize(
    ("spec", "stored", "labels"),
    [
        (build({AFFINITY: "prefer"}, [DATA]), store_data(DATA), {AFFINITY: "prefer", LOGS: "rotate"}),
        (build(template={"LogDriver": {"Name": "journald"}}), store_data(DATA), {}),
        (build(), store_routed(), {LOGS: "rotate"}),
    ],
)
def test_filled_label_ends_with_its_reason(spec, stored, labels):
    assert deploy(spec, stored).labels == {DEFAULTS: "recommended", **labels}


@pytest.mark.parametrize("stored", [None, store_data(DATA)])
def test_stated_label_is_no_default_and_can_be_deleted(stored):
    stated = deploy(build({STACK_LABEL: "shop", AFFINITY: "require", START_TIMEOUT: "5m"}, [DATA]), stored)
    assert {AFFINITY, START_TIMEOUT} <= omit_filled(update_with_docker(stated)).labels.keys()
    assert {AFFINITY, START_TIMEOUT}.isdisjoint(deploy(build({STACK_LABEL: "shop"}, [DATA]), stated).labels)


@BOTH_FORMS
def test_filled_order_ends_with_a_volume(is_converted):
    stored = update_with_docker(store_routed(is_converted))
    assert filled_values.list_orders(stored) == ["start-first", "start-first"]
    written = update_with_docker(stored, [Mount(type="volume", source="data", target="/data")])
    assert filled_values.list_orders(written) == [None, None]
    assert "start-first was only a default" in filled_values.list_warnings(stored, written)[0]
    assert filled_values.list_orders(deploy(build(ROUTE, [DATA]), stored)) == [None, None]


def test_stated_order_stays_although_it_equals_the_default():
    stored = update_with_docker(deploy(build(ROUTE, UpdateConfig={"Order": "start-first"})))
    written = update_with_docker(stored, mounts=[Mount(type="volume", source="data", target="/data")])
    assert filled_values.list_orders(written)[0] == "start-first"


@BOTH_FORMS
def test_spec_that_docker_repeats_is_stored_unchanged(is_converted):
    assert update_with_docker(store_routed(is_converted)) == store_routed(is_converted)


def test_converted_order_stays_a_default_with_a_new_image():
    written = deploy(build(ROUTE, image="b"), store_routed(is_converted=True))
    assert (written.update_config.order, get_stated_order(written)) == ("start-first", "")


def test_conversion_leaves_a_value_that_was_stated_later():
    written = deploy(build(ROUTE, UpdateConfig={"Order": "start-first"}), deploy(build(ROUTE)))
    assert get_stated_order(record_defaults(written)) == "start-first"


def test_partial_update_keeps_the_origin_of_values():
    for stored in (store_routed(), deploy(build(ROUTE, UpdateConfig={"Order": "start-first"}))):
        sent = filled_values.remove_values(stored, DefaultedValues(update_order=True, rollback_order=True))
        assert deploy(complete_partial(replace(sent, defaulted=None), stored), stored) == stored


def test_record_of_a_client_names_only_present_values():
    spec = replace(build(), defaulted=DefaultedValues(labels=("x" * 1000, LOGS), update_order=True))
    assert filled_values.prepare_write(spec, None).defaulted is None
