"""The label ``secret-env``, from a Compose file to a task's variables, through rotations and rollbacks."""

# ruff: noqa: F811 - fixtures
import base64
import json

import pytest

from swarm_agent.core.agent.tasks.content_store import ContentStore
from swarm_agent.core.objects.commands import CreateOneOff
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.secret_env import CONTAINER_LABEL, LABEL, MAX_BYTES, build_variable
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.stored.records import Task, UpdateStatus
from swarm_agent.core.rpc.messages import Piece
from swarm_agent.data.backups.control.backups import choose_method
from swarm_agent.data.backups.methods.error_output import hide_secrets
from swarm_agent.data.placement.one_off_jobs import derive_job
from tests.lib.fake_files import FakeFiles
from tests.unit.access.policy import test_writes as policies
from tests.unit.core.agent import test_contents as contents
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_given_names import VIEW, answers
from tests.unit.https.api.test_http_routes import update
from tests.unit.stacks.api.test_private_ports import get_service, get_spec
from tests.unit.stacks.api.test_stack_refusals import refuse
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

VERSIONS = "/swarm-agent/secrets/shop_key/versions"
INSPECTED = {"Config": {"Env": ["A=1", "DSN=hunter2=x"], "Labels": {CONTAINER_LABEL: "DSN,B"}}}


def build_file(label="A=key", declared=None, **more):
    labels = {} if label is None else {LABEL: label}
    web = {"image": "a", "secrets": ["key"], "deploy": {"labels": labels}, **more}
    secrets = {"key": {"file": "key.txt", **(declared or {})}, "other": {"file": "compose.yaml"}}
    return json.dumps({"services": {"web": web}, "secrets": secrets, "volumes": {"data": None}})


async def deploy(s, *label, **more):
    s.write("compose.yaml", build_file(*label, **more))
    output = "\n".join(await s.deploy())
    assert "exit" not in output
    return output


def list_variables(s, name="shop_web"):
    """Return what a node makes of the service's current revision."""
    store, node = s.home.backend.store, ContentStore("n", FakeFiles(), ())
    node.take(Piece(one.id, one.data) for one in store.contents.all())
    (service,) = store.services.by("name", name)
    task = Task(id="t", service_id=service.id, service_name=name, revision_id=service.revision_id)
    return node.build_variables(task, store.revisions.get(service.revision_id))


@pytest.mark.parametrize(
    ("data", "value"),
    [(b"a\n\n", "a"), (b" a\r\nb \n", " a\r\nb "), (b"\n", ""), ("ä={{x}}$y".encode(), "ä={{x}}$y")],
)
def test_value_is_what_a_shell_reads_from_the_file(data, value):
    assert build_variable("A", "key", data) == f"A={value}"


@pytest.mark.parametrize(("data", "cause"), [(b"a\r\n", "carriage return"), (b"\xef\xbb\xbfa", "order mark")])
def test_file_of_a_windows_editor_is_refused_with_its_cause(data, cause):
    with pytest.raises(InvalidSpec, match=cause):
        build_variable("A", "key", data)


def test_longest_value_is_the_kernels():
    assert len(build_variable("A", "key", b"x" * (MAX_BYTES - 2) + b"\n")) == 131071
    with pytest.raises(InvalidSpec, match="more than 131069 bytes"):
        build_variable("A", "key", b"x" * (MAX_BYTES - 1))


def test_templates_give_and_read_variables():
    node, _ = contents.place(
        Piece("a.3", b"pw\n"), Piece("b.3", b'db://{{env "A"}}@{{.Task.Slot}}\n', templated=True)
    )
    revision = contents.revision([contents.secret("a", "x"), contents.secret("b", "y")])
    revision = replace(revision, secret_env=(("A", "a"), ("B", "b")))
    assert node.build_variables(contents.TASK, revision) == ["A=pw", "B=db://pw@2"]


@pytest.mark.parametrize(
    ("label", "declared", "target"),
    [
        ("A=key", {}, "/etc/x"),
        ("A = shop_key,\n", {}, "key"),
        ("A=key", {"name": "key-v2"}, "key"),
        ("A=key", {"name": "key-v2"}, "/etc/x"),
    ],
)
def test_variable_follows_the_stacks_secret_and_is_shown_nowhere(shop, label, declared, target):
    async def story(s):
        shown = ""
        for value in ("hunter2", "hunter3"):
            s.write("key.txt", f"{value}\n")
            shown += await deploy(s, label, declared=declared, secrets=[{"source": "key", "target": target}])
            assert list_variables(s) == [f"A={value}"]
        shown += await s.run("history", "shop") + await s.run("rollback", "shop", "-d")
        assert list_variables(s) == ["A=hunter2"]
        store = s.home.backend.store
        assert "hunter" not in f"{shown} {[list(rows.all()) for rows in (store.services, store.revisions)]}"

    shop(story)


def test_mistakes_are_refused(shop):
    async def story(s):
        crossed = [{"source": "key", "target": "old"}, {"source": "other", "target": "key"}]
        for label, more, error in (
            ("A=hunter2", {}, "variable A names no secret of the service (it has shop_key)"),
            ("A=other", {}, "names no secret"),
            ("A=key, hunter2", {}, "entry 2 is not VARIABLE=SECRET"),
            ("1A=key", {}, "entry 1 "),
            (" , ", {}, "the value is empty"),
            ("A=key\nA=key", {}, "A is listed twice"),
            ("A=key", {"secrets": crossed}, "could mean secret shop_key or shop_other"),
            ("A=key", {"environment": {"A": "hunter2"}}, "also in the service's environment"),
            ("PGDATA=key", {}, "locates a database's files"),
            ("A=key", {"logging": {"driver": "local", "options": {"env": "B,A"}}}, "into the logs"),
            ("A=key", {"logging": {"driver": "local", "options": {"env-regex": "."}}}, "env-regex"),
        ):
            output = await refuse(s, build_file(label, **more))
            assert error in output
            assert "hunter2" not in output

    shop(story)


@pytest.mark.parametrize(("data", "error"), [(b"hunter2\0", "a NUL byte"), (b"hunter2\xff", "not UTF-8")])
def test_content_that_no_variable_can_have_is_refused(shop, data, error):
    async def story(s):
        (s.folder / "key.txt").write_bytes(data)
        assert error in await refuse(s, build_file())
        await deploy(s, None)
        assert error in await refuse(s, build_file())
        s.write("key.txt", "text")
        await deploy(s)
        status, message = await s.home.refusal("POST", VERSIONS, {"Data": base64.b64encode(data).decode()})
        assert (status, error in message, "hunter2" in message) == (400, True, False)
        assert list_variables(s) == ["A=text"]

    shop(story)


def test_label_stays_with_its_revision(shop):
    async def story(s):
        await deploy(s)
        first = get_service(s).revision_id
        await deploy(s, "A=shop_key")
        assert get_service(s).revision_id == first
        await deploy(s, "B=key")
        assert LABEL in (await s.home.refusal("POST", "/swarm-agent/services/shop_web/rollback?to=1"))[1]
        status = UpdateStatus(state="updating", message="", started_at=1)
        s.home.backend.put(replace(get_service(s), update_status=status))
        await update(s.home, "shop_web", await get_spec(s) | {"Mode": {"Replicated": {"Replicas": 2}}})
        await update(s.home, "shop_web", await get_spec(s), "&rollback=previous")
        assert (get_service(s).spec.labels[LABEL], list_variables(s)) == ("A=shop_key", ["A=one"])

    shop(story)


def test_steps_and_commands_inherit_what_they_do_not_override(shop):
    async def story(s):
        await deploy(s, "A=key, B=key", pre_start=[{"command": "migrate", "environment": {"A": "1"}}])
        assert list_variables(s, "shop_web-pre-start") == ["B=one"]
        store = s.home.backend.store
        (web,) = store.services.by("name", "shop_web")
        for env, label in (((), "A=key, B=key"), (("B=1",), "A=key"), (("A=1", "B"), None)):
            command = CreateOneOff("shop_web", ("true",), None, env, "", "", False, 0)
            assert derive_job(store, web, command, "r" * 25).spec.labels.get(LABEL) == label

    shop(story)


@pytest.mark.parametrize(
    ("variable", "kind"), [("ROOT_PASSWORD", "recipe"), ("ROOT_PASSWORD_HASH", "instant")]
)
def test_backup_method_counts_the_variable_as_set(shop, variable, kind):
    async def story(s):
        await deploy(s, f"MARIADB_{variable}=key", image="mariadb:11", volumes=["data:/var/lib/mysql"])
        (mount,) = get_service(s).spec.task_template.container_spec.mounts
        assert choose_method(get_service(s), mount, BackupPolicy(repository="/r", secret="s")).kind == kind

    shop(story)


def test_restricted_stack_gets_variables_only_from_secrets_that_it_may_use(tmp_path):
    async def story(swarm):
        await swarm.restrict()
        own = {"com.docker.stack.namespace": "shop"}
        for name, labels, data in (("shop_key", own, "YQ=="), ("foreign", {}, "AA==")):
            secret = {"Name": name, "Labels": labels, "Data": data}
            id_ = (await swarm.call("admin", "POST", "/secrets/create", secret))[1]["ID"]
            service = policies.build_service()
            service["Labels"][LABEL] = f"A={name}"
            reference = {"SecretID": id_, "SecretName": name, "File": {"Name": "x"}}
            service["TaskTemplate"]["ContainerSpec"]["Secrets"] = [reference]
            if labels:
                await swarm.deploy("deployer", service)
            else:  # its content does not show in the error
                assert "policy" in await swarm.refuse("deployer", swarm.update_target(), service)

    policies.run(tmp_path, story)


@pytest.mark.parametrize("view", [VIEW, None], ids=["joined", "starting"])
def test_inspection_hides_the_value(tmp_path, view):
    async def story(home):
        home.backend.view = view
        answers(home, "/containers/c/json", INSPECTED)
        assert (await home.get("/containers/c/json"))["Config"]["Env"] == ["A=1", "DSN=***"]

    play(tmp_path, story)


def test_error_output_of_a_dump_hides_the_value():
    assert hide_secrets("no login to hunter2=x", ("dump",), INSPECTED) == "no login to ***"
