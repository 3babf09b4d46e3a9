"""The indexes of services give the same results as a scan of all services."""

import itertools

from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.orchestrator.dependencies import is_awaited
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import Store
from swarm_agent.core.store.pending_view import PendingView

DEPENDS_ON = "swarm-agent.depends-on"
STACKS = {"init": "", "Shop_init": "Shop", "blog_init": "blog", "Shop_a_b": "Shop_a"}  # by service


def put(store, name, stack="", **labels):
    labels |= {STACK_LABEL: stack} if stack else {}
    store.services.put(row := Service(id=name, spec=ServiceSpec(name=name, labels=labels)))
    return row


def test_awaited_service_is_the_one_that_the_name_resolves_to():
    store, awaited = Store(), set()
    targets = [put(store, name, stack) for name, stack in STACKS.items()]
    for stack, name, condition in itertools.product(
        ("", "Shop", "wiki"), ("init", "INIT", "blog_init", "a_b", "none"), ("completed", "healthy")
    ):
        web = put(store, "web", stack, **{DEPENDS_ON: f"db, {name}:{condition}"})
        expected = named_service(store, web, name) if condition == "completed" else None
        assert [one for one in targets if is_awaited(store, one)] == ([expected] if expected else [])
        awaited.add(expected and expected.id)
    assert awaited == {None, *STACKS}


def test_invalid_dependency_can_be_stored():
    store = Store()
    put(store, "web", **{DEPENDS_ON: "init:sometime"})
    assert not is_awaited(store, put(store, "init"))


def test_service_that_joins_a_stack_keeps_its_position():
    store = Store()
    for name, stack in (("a", "shop"), ("b", ""), ("c", "shop"), ("d", ""), ("b", "shop")):
        put(store, name, stack)
    assert [one.id for one in list_services(store, "shop")] == ["a", "b", "c"]
    assert list_services(store, "") == []


def test_pending_writes_decide_whether_a_key_has_rows():
    store = Store()
    store.volumes.put(ManagedVolume(id="data", owner="n1", backup_due=1))
    view = PendingView(store)
    assert view.volumes.has("backed-up", True)
    view.put(ManagedVolume(id="data", owner="n1"))
    assert not view.volumes.has("backed-up", True)
