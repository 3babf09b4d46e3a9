"""A worker's steps through the leader, with real restic and rclone, and real servers of each kind."""

import asyncio
import contextlib
import json
import os
import shutil
import subprocess

import pytest
from msgspec.structs import replace

from devtools.released import DISK_FIXTURES, LATEST
from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.rpc.messages import RepositoryRequest
from swarm_agent.data.backups.node import backup_steps
from swarm_agent.data.backups.relay import leader as relay_leader
from swarm_agent.data.backups.relay import node as relay_node
from swarm_agent.data.backups.repository import remotes
from swarm_agent.data.node.processes import VolumeError
from tests.cluster import backup_programs
from tests.fixtures.disks import node as disks
from tests.lib import fake_s3
from tests.lib.cheap_repositories import create_repository, store_repository
from tests.lib.loopback_sshd import LoopbackSshd, write_script
from tests.lib.relayed_backups import DirectLeader
from tests.lib.released_state import load_fixture

pytestmark = pytest.mark.part("restic")

PASSWORD = b"correct horse"
REST_LOGIN = {"RESTIC_REST_USERNAME": backup_programs.USER, "RESTIC_REST_PASSWORD": backup_programs.PASSWORD}


@pytest.fixture(autouse=True, params=[("bookworm", "bookworm"), ("trixie", "conda")], ids=["old", "new"])
def programs(request, monkeypatch):
    for suite, name in zip(request.param, ("restic", "rclone"), strict=True):
        monkeypatch.setenv("PATH", str(backup_programs.require(suite, name)), prepend=":")


class Worker:
    """Has the stopped volume ``db``, and stages restores in ``restored``."""

    def __init__(self, root, location, variables):
        self.folder, self.data, self.restored = root / "state", root / "_data", root / "restored"
        for directory in (self.data, self.restored):
            directory.mkdir()
        (self.data / "rows").write_bytes(os.urandom(3_000_000))
        self.variables, self.leader = variables, DirectLeader()
        self.policy = BackupPolicy(
            repository=location, secret="password", consistency="stop", keep=(("last", 1),), schedule="@daily"
        )

    async def locate(self, name):
        return self.data

    async def check_stopped(self, name):
        pass

    def describe(self, action, **fields):
        environment = "\n".join(map("=".join, self.variables.items())).encode()
        step = VolumeStep(id="1", action=action, volume="db", operation="backup", cluster_id="this")
        return replace(
            step, **{"backup": self.policy, "password": PASSWORD, **fields}, environment=environment
        )

    def run(self, action, **fields):
        step = self.leader.assign(self.describe(action, **fields))
        assert (step.relayed, step.environment) == (True, b"")
        return asyncio.run(backup_steps.run(step, self, lambda *_: None, leader=self.leader))

    def run_directly(self, action, **fields):
        return asyncio.run(backup_steps.run(self.describe(action, **fields), self, lambda *_: None))

    def restore(self):
        async def restore():
            step = self.leader.assign(self.describe("fetch", operation="restore"))
            async with relay_node.open_relay(step, self.leader) as relay:
                repository = backup_steps.open_repository(step, self.policy, self.folder / "new", relay)
                await repository.restore((await repository.find_snapshot("latest")).id, self.restored)

        asyncio.run(restore())
        return (self.restored / "rows").read_bytes()


@pytest.fixture(scope="module")
def bucket(tmp_path_factory):
    with backup_programs.serve_s3(tmp_path_factory.mktemp("s3"), "127.0.0.1") as location:
        yield location


@pytest.fixture
def s3(bucket, tmp_path):
    return Worker(tmp_path, f"{bucket}/{tmp_path.name}", backup_programs.S3_LOGIN)


@pytest.fixture
def rest(tmp_path):
    """A server with a certificate of its own."""
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    subject = ("-subj", "/CN=backups", "-addext", "subjectAltName=IP:127.0.0.1")
    argv = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate]
    subprocess.run([*argv, *subject], check=True, capture_output=True)
    tls = ("--tls", "--tls-key", key, "--tls-cert", certificate)
    with backup_programs.serve_repositories(tmp_path / "served", "127.0.0.1", *tls) as location:
        variables = REST_LOGIN | {"RESTIC_CACERT": str(certificate)}
        yield Worker(tmp_path, location.replace("http:", "https:"), variables)


@pytest.fixture
def sftp(tmp_path, monkeypatch):
    """An alias in ssh_config. Of the server's two keys, the client knows the one that rclone likes less."""
    folder = tmp_path / "ssh"
    folder.mkdir()
    with contextlib.closing(LoopbackSshd(folder, "unused")) as server:
        subprocess.run(["ssh-keygen", "-q", "-t", "ecdsa", "-N", "", "-f", folder / "second"], check=True)
        server.configure(f"HostKey {folder}/second\nSubsystem sftp internal-sftp")
        port = server.address[1]
        (folder / "known").write_text(f"[127.0.0.1]:{port} {(folder / 'host_key.pub').read_text()}")
        (folder / "config").write_text(
            f"Host storage\nHostName 127.0.0.1\nPort {port}\nIdentityFile {folder}/second\n"
            f"IdentityFile {folder}/key\nUserKnownHostsFile {folder}/known\n"
        )
        write_script(folder / "bin/ssh", f'exec {shutil.which("ssh")} -F {folder}/config "$@"')
        monkeypatch.setenv("PATH", str(folder / "bin"), prepend=":")
        yield Worker(tmp_path, f"sftp:storage:{tmp_path}/served", {})


@pytest.fixture
def rclone(tmp_path):
    (tmp_path / "rclone.conf").write_text(f"[offsite]\ntype = alias\nremote = {tmp_path}\n")
    return Worker(tmp_path, "rclone:offsite:served", {"RCLONE_CONFIG": str(tmp_path / "rclone.conf")})


@pytest.mark.parametrize("kind", ["s3", "rest", "sftp", "rclone"])
def test_worker_backs_up_to_the_repository_that_restic_reaches_directly(request, kind, tmp_path):
    worker = request.getfixturevalue(kind)
    assert worker.run("lookup", final=True).backups == ()
    worker.run("check")
    if kind != "s3":  # The relay has created it. From here on, its key shall open at once.
        shutil.rmtree(tmp_path / "served/db")
        create_repository(tmp_path / "served/db", PASSWORD.decode())
    first = worker.run_directly("backup", started_at=1).backups[0].id
    (worker.data / "rows").write_bytes(rows := os.urandom(3_000_000))
    second = worker.run("backup", started_at=2).backups[0].id
    assert [one.id for one in worker.run("forget", check_number=1).deleted] == [first]
    assert [one.id for one in worker.run_directly("list-backups").backups] == [second]
    assert worker.run("verify", check_number=1).backups[0].id == second
    assert worker.restore() == rows
    assert worker.leader.storage_errors == {}


def test_worker_changes_keys_and_repairs(rclone, tmp_path):
    create_repository(tmp_path / "served/db", PASSWORD.decode())
    saved = rclone.run("backup").backups[0].id
    rclone.run("repair")
    change = {"password": b"new", "former_passwords": (PASSWORD,), "remove_keys": True}
    assert rclone.run("rekey", **change).removed_keys == 1
    assert [one.id for one in rclone.run("list-backups", password=b"new").backups] == [saved]


@pytest.mark.parametrize(
    ("kind", "name"), [("s3", "AWS_SECRET_ACCESS_KEY"), ("rest", "RESTIC_REST_PASSWORD")]
)
def test_refused_key_is_not_taken_for_a_repository_without_backups(request, kind, name):
    worker = request.getfixturevalue(kind)
    worker.variables = worker.variables | {name: "a-revoked-secret"}
    with pytest.raises(VolumeError, match="the leader cannot open"):
        worker.run("lookup", final=True)
    cause = worker.leader.storage_errors["1"]
    assert ("403" if kind == "s3" else "401") in cause
    assert "a-revoked-secret" not in cause


def test_unknown_sftp_server_is_refused(sftp, tmp_path):
    (tmp_path / "ssh/known").write_text("")
    with pytest.raises(VolumeError, match="the leader cannot open"):
        sftp.run("check")
    assert "Host key verification failed" in sftp.leader.storage_errors["1"]


@pytest.fixture
def faulty(tmp_path):
    with fake_s3.serve_s3() as server:
        worker = Worker(tmp_path, server.location, fake_s3.CREDENTIALS | {"RCLONE_S3_NO_HEAD": "true"})
        worker.s3 = server
        store_repository(server, "db", PASSWORD.decode())
        yield worker


def test_unreadable_config_is_not_replaced(faulty):
    before = dict(faulty.s3.objects)
    faulty.s3.fault = lambda method, key: "AccessDenied" if key == "db/config" and method != "PUT" else None
    with pytest.raises(VolumeError, match="the leader cannot open"):
        faulty.run("check")
    assert faulty.s3.objects == before


def test_storage_that_hangs_fails_the_step(faulty, monkeypatch):
    monkeypatch.setattr(relay_node, "RELAY_TIMEOUT_S", 8)
    faulty.s3.fault = lambda method, key: fake_s3.STALL if key.startswith("db/data/") else None
    with pytest.raises(VolumeError, match="no progress"):
        faulty.run("backup")
    monkeypatch.setattr(relay_leader, "OPEN_TIMEOUT_S", 2)
    faulty.s3.fault = lambda method, key: fake_s3.STALL
    with pytest.raises(VolumeError, match="the leader cannot open"):
        faulty.run("check")
    assert "does not respond" in faulty.leader.storage_errors["1"]


def test_step_outlasts_a_lost_leader_but_not_a_swarm_without_one(rclone, monkeypatch, tmp_path):
    leader, losses = rclone.leader, []

    def lose_leader(request):
        if len(request.data) > 10_000 and not losses:  # in the middle of a pack
            leader.address = ""
            losses.append(asyncio.create_task(leader.close()))
            asyncio.get_running_loop().call_later(1, setattr, leader, "address", "successor")

    create_repository(tmp_path / "served/db", PASSWORD.decode())
    leader.on_request = lose_leader
    rclone.run("backup")
    assert losses
    assert rclone.restore() == (rclone.data / "rows").read_bytes()

    leader.address = ""
    monkeypatch.setattr(relay_node, "RELAY_TIMEOUT_S", 1)
    with pytest.raises(VolumeError, match="leader, which is unavailable"):
        rclone.run("backup")


def test_rclone_ends_with_the_step(rclone, tmp_path):
    def is_running():
        return str(tmp_path) in subprocess.check_output(["ps", "-Aww", "-o", "args="], text=True)

    async def request():
        call = rclone.leader.bidirectional("Repository")
        await call.write(RepositoryRequest(step="1", repository="db", method="GET", path="keys/"))
        return [await call.read() for _ in range(2)][-1].status

    async def check():
        rclone.policy = replace(rclone.policy, repository=f"rclone:{tmp_path}/served")
        rclone.leader.assign(rclone.describe("backup"))
        assert (await request(), is_running()) == (200, True)
        rclone.leader.step = None
        with pytest.raises(PermissionDenied):
            await request()
        while is_running():
            await asyncio.sleep(0.2)

    asyncio.run(check())


def test_backups_of_the_latest_release_are_restored(tmp_path):
    disks.write_tree(tmp_path, load_fixture(LATEST, DISK_FIXTURES)["tree"])

    async def restore(node, leader, backup_id):
        policy = replace(node.describe_backups(), repository=f"rclone:{tmp_path}/backups")
        fields = {"operation": "restore", "operation_id": backup_id, "existing": "replace"}
        step = node.describe_step("fetch", "db", **fields, backup=policy, backup_id=backup_id, image="image")
        await node.executor.execute(leader.assign(step), lambda *_: None)
        await node.execute("activate", "db", **fields)
        return (node.locate("db") / "rows").read_text()

    async def ensure(*_):
        return "image"

    with disks.open_node(tmp_path) as node:
        leader = node.executor._leader = DirectLeader()
        node.storage.images = type("Images", (), {"ensure": ensure})()
        listed = asyncio.run(node.execute("list-backups", "db", backup=node.describe_backups()))
        assert [asyncio.run(restore(node, leader, one.id)) for one in listed.backups] == ["files", "dump"]


def test_rclone_knows_the_translated_settings():
    providers = json.loads(subprocess.check_output(["rclone", "config", "providers"]))
    known = {f"RCLONE_{one['Prefix']}_{o['Name']}".upper() for one in providers for o in one["Options"]}
    variables = {name: "x" for name in remotes._RENAMED if not name.startswith("RESTIC_")}
    for location in ("s3:host/b", "b2:b:p", "azure:b:/p", "gs:b:/p", "swift:b:/p"):
        remote = remotes.translate(location, variables)
        assert remote.path.split(":")[1] in {one["Prefix"] for one in providers}
        assert remote.environment.keys() <= known
