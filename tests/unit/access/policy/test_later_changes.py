"""What the swarm does with an admitted service after other objects have changed."""

import pytest

from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.orchestrator.drain import move
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.data.engine.holds import replace_tasks
from swarm_agent.data.operations.controllers import _move_slot
from swarm_agent.https.certificates.sources import select_source
from swarm_agent.https.control.maintenance import find_config
from tests.unit.access.policy.swarm import build_service, build_store, check, put
from tests.unit.access.policy.test_writes import POLICIES, ROOT, run
from tests.unit.access.policy.test_writes import build_service as build_web


@pytest.mark.parametrize(
    ("name", "content"), [("key", "shop-secret.1"), ("wildcard", "wildcard-secret.1"), ("blog_key", "")]
)
def test_certificate_never_comes_from_a_foreign_secret(name, content):
    store = build_store()
    labels = {"hosts": "shop.example.com", "port": "80", "certificate": f"secret:{name}"}
    put(store, build_service(labels={f"swarm-agent.http.{key}": value for key, value in labels.items()}))
    source = select_source(store, "shop.example.com", 0)
    assert (source.detail, bool(source.error)) == (content, not content)


@pytest.mark.parametrize(
    ("name", "found"), [("conf", "shop-config"), ("ca", "ca-config"), ("blog_conf", None)]
)
def test_maintenance_page_is_a_use_of_its_config(name, found):
    store = build_store(configs=("ca",))
    route = {"hosts": "shop.example.com", "port": "80", "maintenance-page": f"config:{name}"}
    labels = {f"swarm-agent.http.{key}": value for key, value in route.items()}
    assert (check(store, labels=labels) == []) == bool(found)
    config = find_config(store, build_service(labels=labels), name)
    assert (config and config.id) == found


def test_listed_certificate_serves_routes_but_no_task_or_password_check():
    http = "swarm-agent.http"
    store = build_store(secrets=(), labels={f"{http}.certificate": "secret:wildcard"})
    route = {f"{http}.hosts": "shop.example.com", f"{http}.port": "80"}
    labels = route | {f"{http}.certificate": "secret:wildcard"}
    assert check(store, labels=labels) == []
    assert check(store, labels=route | {f"{http}.certificate": "secret:blog_key"})
    assert check(store, labels=route | {f"{http}.auth": "secret:wildcard"})
    mounted = {"SecretID": "wildcard-secret", "SecretName": "wildcard", "File": {"Name": "key"}}
    assert check(store, labels=labels, container={"Secrets": [mounted]})
    assert check(container={"Secrets": [mounted]}) == []  # with the policy's secrets
    put(store, build_service(labels=labels))
    assert select_source(store, "shop.example.com", 0).detail == "wildcard-secret.1"


@pytest.mark.parametrize("value", ["*", "secret:*", "acme"])
def test_listed_certificate_must_be_one_secret(value):
    with pytest.raises(InvalidSpec, match="must name one secret"):
        build_store(labels={"swarm-agent.http.certificate": value})


def test_label_never_names_a_foreign_service():
    store, web = build_store(), build_service()
    put(store, web)
    assert named_service(store, web, "web").id == web.id
    assert named_service(store, web, "blog_db") is None
    assert named_service(store, store.services.get("blog-db"), "shop_web").id == web.id


async def keep_first_revision_running(swarm):
    """Update twice without replacing the task, so that neither spec of the service shows what it runs."""
    await swarm.deploy("admin", build_web())
    (task,) = swarm.store.tasks.all()
    for user in "12":
        limited = build_web(User=user)
        limited["TaskTemplate"]["Resources"] = {"Limits": {"MemoryBytes": 1 << 30}}
        await swarm.post("admin", swarm.update_target(), limited)
    return task


def test_policy_is_refused_while_a_task_runs_without_the_required_limit(tmp_path):
    async def story(swarm):
        await keep_first_revision_running(swarm)
        body = {"Policies": {"shop": {"images": "nginx", "max_memory": "2G"}}}
        assert "is still updating" in await swarm.refuse("admin", POLICIES, body, 400)

    run(tmp_path, story)


@pytest.mark.parametrize("is_allowed", [True, False])
@pytest.mark.parametrize("cause", ["volume operation", "volume", "drain"])
def test_replacement_keeps_its_revision_only_if_the_policy_allows_it(tmp_path, cause, is_allowed):
    async def story(swarm):
        task, backend = await keep_first_revision_running(swarm), swarm.home.backend
        spec = PolicySpec(images=("docker.io",), max_memory_bytes=0 if is_allowed else 2 << 30)
        backend.put(StackPolicy(id="shop", spec=spec))  # as an older release would have accepted it
        tx = Transaction(swarm.store, backend.controllers.memory, backend.now(), backend.new_id)
        tx.view.group(task.service_id)
        if cause == "volume operation":
            replace_tasks(tx, [task])
        elif cause == "volume":
            _move_slot(tx, swarm.get(), task.slot, "another node")
        else:
            move(tx, swarm.get(), task, cause, Key(KeyKind.DRAIN, task.node_id))
        (new,) = (one for one in tx.view.tasks.all() if one.cause == cause)
        assert new.revision_id == (task if is_allowed else swarm.get()).revision_id

    run(tmp_path, story)


def test_previous_spec_that_was_written_just_before_the_policy_is_removed(tmp_path):
    async def story(swarm):
        await swarm.deploy("admin", build_web(replicas=0))
        backend, propose = swarm.home.backend, swarm.home.backend.propose

        async def propose_after_two_updates(*arguments):
            backend.propose = propose
            for container in (ROOT, {}):
                await swarm.post("admin", swarm.update_target(), build_web(replicas=0, **container))
            return await propose(*arguments)

        backend.propose = propose_after_two_updates
        assert "no longer roll back" in (await swarm.restrict())["Warnings"][0]
        assert swarm.get().previous_spec is None

    run(tmp_path, story)
