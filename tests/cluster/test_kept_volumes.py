"""A node's work on the volumes that it names, with a real engine and real folders, but without a swarm."""

import json
import os
import shutil
import tarfile
import uuid
from pathlib import Path
from types import SimpleNamespace

import pytest
import uvloop

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.spec.specs import TaskTemplate
from swarm_agent.core.rpc.messages import RemovedServices
from swarm_agent.core.system.state_writer import StateWriter
from swarm_agent.data.node.kept.image_files import StartingMount
from swarm_agent.data.node.kept.keeper import VolumeKeeper
from swarm_agent.data.node.kept.ledger import Ledger
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.volume_owners import NodeVolumeOwners
from tests.cluster.network.lab import Host
from tests.cluster.swarm_lab import build_shell
from tests.lib.direct_log import make_task

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    folder = tmp_path_factory.mktemp("kept")
    shell, host = build_shell(folder), Host(1, folder / "host")
    try:
        host.start_engine()
        host.docker("import", str(shell), "swarm-test-pages:plain")
        for number in "123":
            archive, page = shutil.copy(shell, folder / f"{number}.tar"), folder / "page"
            page.write_text(number)
            with tarfile.open(archive, "a") as tar:
                tar.add(page, "v/page")
                tar.add(folder, "empty", recursive=False)
            host.docker("import", "-c", "VOLUME /v", str(archive), f"swarm-test-pages:{number}")
        yield host
    finally:
        host.close()


class Slot:
    """Each call has a new keeper, as if the agent had restarted."""

    def __init__(self, host, state_dir):
        self.host, self.state_dir, self.service = host, state_dir, f"s{uuid.uuid4().hex[:8]}"
        self.order = RemovedServices()

    def call(self, step):
        async def run():
            engine = EngineClient(self.host.engine_socket)
            keeper = VolumeKeeper(engine, MountFolders(), Ledger(self.state_dir, StateWriter(), lambda: None))
            keeper.order = self.order
            try:
                await step(keeper)
            finally:
                await engine.close()

        uvloop.run(run())

    def start(self, number, donor=""):
        task = make_task(uuid.uuid4().hex, service_id=self.service, service_name=self.service)
        kept, image = (
            kept_volumes.build_task_mounts(task, TaskTemplate(), ["/v"]),
            f"swarm-test-pages:{number}",
        )
        mount = f"src={kept['/v'].source},dst=/v,volume-label={kept_volumes.ANONYMOUS_LABEL}=/v"

        async def prepare(keeper):
            await keeper.prepare(task, donor, kept, image)
            options = (
                "--name",
                task.name,
                "--mount",
                mount,
                "-l",
                f"com.docker.swarm.service.id={self.service}",
            )
            self.host.docker("create", "--net=none", *options, image, "sleep", "99")
            starting = StartingMount(task, kept["/v"].source, image, ())
            await keeper.complete(starting.name)
            self.hidden = await keeper.follow_image(starting)

        self.call(prepare)
        self.host.docker("start", task.name)
        return task.name

    def run(self, container, script):
        return self.host.docker("exec", container, "sh", "-c", script).strip()

    def tidy(self):
        self.call(lambda keeper: keeper.tidy())
        return sorted(self.host.docker("volume", "ls", "-q", "-f", f"name={self.service}").split())


@pytest.fixture
def slot(host, tmp_path):
    return Slot(host, tmp_path)


def test_new_image_replaces_the_files_until_a_task_changes_them(host, slot):
    first = slot.start(1)
    slot.run(first, "busybox chown -R 33:33 /v; busybox touch /v/page")
    second = slot.start(2)
    assert (slot.run(first, "cat /v/page"), slot.run(second, "cat /v/page")) == ("1", "2")
    assert len(slot.tidy()) == 2
    host.docker("kill", first)
    assert len(slot.tidy()) == 1
    slot.run(second, "printf x >/v/page")
    assert (slot.run(slot.start(3), "cat /v/page"), slot.hidden) == ("x", ["page"])


def test_what_the_old_task_writes_during_the_overlap_is_never_deleted(host, slot):
    first = slot.start(1)
    slot.start(2)
    slot.run(first, "echo late >/v/row")
    host.docker("kill", first)
    _, previous = slot.tidy()
    assert (
        host.docker("run", "--net=none", "-v", f"{previous}:/p", "swarm-test-pages:1", "cat", "/p/row")
        == "late\n"
    )


def test_files_in_a_container_from_before_the_upgrade_are_inherited(host, slot, tmp_path):
    old, secret = (
        make_task(uuid.uuid4().hex, service_id=slot.service, service_name=slot.service),
        tmp_path / "key",
    )
    secret.touch()
    bind = f"type=bind,src={secret},dst=/key"
    id_ = host.docker(
        "run", "-d", "--net=none", "--mount", bind, "swarm-test-pages:plain", "sleep", "99"
    ).strip()
    slot.run(id_, "busybox mkdir /v; echo row >/v/row; busybox chown -R 999 /v")

    async def note(keeper):
        keeper.note_donor(old, kept_volumes.build_task_mounts(old, TaskTemplate(), ["/v"])["/v"], id_, "")
        await keeper.tidy()

    slot.call(note)
    host.docker("kill", id_)
    secret.unlink()
    assert slot.run(slot.start("plain"), "cat /v/row; busybox stat -c %u /v /v/row").split() == [
        "row",
        "999",
        "999",
    ]
    assert (len(slot.tidy()), host.docker("images", "-q", "swarm-agent-copy")) == (1, "")


def test_inherited_data_is_set_aside_once_nothing_mounts_it(host, slot):
    label = f"com.docker.swarm.service.id={slot.service}"
    host.docker(
        "run", "-d", "--net=none", "--name", slot.service, "-l", label, "swarm-test-pages:1", "sleep", "99"
    )
    slot.run(slot.service, "echo row >/v/row")
    task = slot.start(2, donor=slot.service)
    host.docker("rm", "-fv", slot.service)
    assert slot.run(task, "cat /v/row") == "row"
    slot.order = RemovedServices(removed_services=(slot.service,))
    (name,) = slot.tidy()
    host.docker("rm", "-fv", task)
    (aside,) = slot.tidy()
    assert aside == f"{name}-removed-{slot.service}"
    reader = ("run", "--net=none", "-v", f"{aside}:/v", "swarm-test-pages:1", "cat", "/v/row")
    assert host.docker(*reader) == "row\n"


def test_running_task_keeps_its_empty_volume_while_the_next_is_created(host):
    name = f"v{uuid.uuid4().hex[:8]}"
    options = ("--net=none", "-v", f"{name}:/empty", "swarm-test-pages:1", "sleep", "99")
    old = host.docker("run", "-d", *options).strip()
    (inspection,) = json.loads(host.docker("inspect", old))
    (folder,) = (one["Source"] for one in inspection["Mounts"] if one["Name"] == name)
    controller = SimpleNamespace(container=SimpleNamespace(pid=1), inspection=inspection)
    owners = NodeVolumeOwners({"old": SimpleNamespace(controller=controller)}, MountFolders())
    context, mounts = SimpleNamespace(task=make_task("new")), [{"Type": "volume", "Source": name}]

    os.chown(folder, 999, 998)
    uvloop.run(owners.prepare_mounts(context, mounts))
    host.docker("create", *options)
    assert Path(folder).stat().st_uid == 0, "the engine gives it to root"
    uvloop.run(owners.finish_create(context, mounts))
    assert (Path(folder).stat().st_uid, Path(folder).stat().st_gid) == (999, 998)
