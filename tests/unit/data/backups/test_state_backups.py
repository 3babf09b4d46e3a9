"""Which changes cause a backup of the swarm's state, and when it runs."""

from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.spec.specs import ClusterSpec, NodeSpec, SecretSpec, ServiceSpec
from swarm_agent.core.objects.stored import certificate_records as certificates
from swarm_agent.core.objects.stored import records, volume_records
from swarm_agent.core.objects.stored.identity_records import ClientTrust, Identity
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.notification_records import NotificationJournal, Notifications
from swarm_agent.core.objects.stored.scaling_records import ScalingStatus
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, StateBackup, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import Change
from swarm_agent.data.backups.control import state_backups, state_changes
from swarm_agent.data.backups.control.schedule import FailedBackup
from swarm_agent.data.kinds.rekey import REKEY

START = 1000 * 24 * HOUR
POLICY = BackupPolicy(repository="/backups", secret="state", schedule="@daily", keep=(("last", 7),))
ROOT = records.RootCA(cert=b"1", key=b"1", digest="1")
TOKENS = records.JoinTokens(worker="1", manager="1")
CLUSTER = records.Cluster(id="c", spec=ClusterSpec(), root_ca=ROOT, join_tokens=TOKENS)
NODE = records.Node(id="n", spec=NodeSpec())
SERVICE = records.Service(id="s", spec=ServiceSpec())
SCALED = msgspec.convert({"Mode": {"Replicated": {"Replicas": 3}}}, ServiceSpec)
IMAGE = StoredImage(id="i", media_type="", blobs={})
SITE = certificates.SiteCertificate(id="example.com")
ISSUED = certificates.IssuedCertificate(source="", chain=b"", key=b"", issuer="", not_before=0, not_after=1)
VOLUME = ManagedVolume(id="data", owner="n")


class FutureRecord(Record, frozen=True, kw_only=True):
    setting: int = 0


@pytest.mark.parametrize(
    ("row", "fields", "counts"),
    [
        (CLUSTER, {"join_tokens": replace(TOKENS, worker="2")}, True),
        (CLUSTER, {"next_root": ROOT}, True),
        (CLUSTER, {"state_backup": StateBackup(location="/backups")}, False),
        (NODE, {"spec": NodeSpec(labels={"zone": "a"})}, True),
        (NODE, {"status": records.NodeStatus(state=NodeState.DOWN)}, False),
        (SERVICE, {"spec_version": 2}, True),
        (SERVICE, {"revision_id": "2"}, True),
        (SERVICE, {"spec": SCALED, "scaling": ScalingStatus(limited="quota")}, False),
        (SERVICE, {"job": records.JobStatus(iteration=2)}, False),
        (records.Secret(id="s", spec=SecretSpec()), {"number": 2}, True),
        (ClientTrust(id="t"), {"revoked": {"key": 1}}, True),
        (Identity(id="ci", role="admin", expires=1), {"role": "viewer"}, True),
        (Identity(id="ci", role="admin", expires=1), {}, False),
        (IMAGE, {"tags": ("1",)}, True),
        (IMAGE, {"holders": ("n",)}, False),
        (SITE, {"current": ISSUED}, True),
        (SITE, {"issuance": certificates.Issuance(failures=1)}, False),
        (Notifications(id="n"), {"heartbeat_url": "https://example.com"}, True),
        (Notifications(id="n"), {"journal": NotificationJournal(last_number=1)}, False),
        (VOLUME, {"repository": volume_records.BackupRepository(location="/backups")}, True),
        (VOLUME, {"last_snapshot": 1, "last_backup": VolumeBackup(id="2")}, False),
        (FutureRecord(id="f"), {"setting": 1}, True),
    ],
)
def test_only_changes_that_a_restore_would_miss_count(row, fields, counts):
    changed = replace(row, version=2, updated_at=2, **fields)
    assert state_changes.needs_backup(Change(row, changed)) == counts
    assert (state_changes.hash_row(row) != state_changes.hash_row(changed)) == counts
    assert state_changes.needs_backup(Change(row, None))


def build_view(status):
    cluster = replace(CLUSTER, state_backup=status)
    return SimpleNamespace(cluster=cluster, secrets=SimpleNamespace(by=lambda *_: iter(())))


def attempt(status, at, **report):
    step = state_backups.build_step(POLICY, status, "1", at)
    report = VolumeReport(id="1", **{"backups": (VolumeBackup(id="1"),), **report})
    return step, state_backups.record_attempt(status, step, report, 1, "")


def test_state_is_retried_like_a_volume():
    status, at, minutes = StateBackup(location="/backups"), START, []
    while len(minutes) < 9:
        _, status = attempt(status, at, backups=(), error="refused")
        at = state_backups.find_due_time(build_view(status), POLICY, at, 0, FailedBackup(START, at, at))
        minutes.append((at - START) // MINUTE)
    assert minutes == [1, 2, 4, 8, 16, 32, 64, 124, 184]


def test_unscheduled_backups_are_pruned_daily_and_apart():
    status, steps = StateBackup(location="/backups", history="h"), []
    for hour in range(72):
        step, status = attempt(status, START + hour * HOUR)
        steps.append((hour, step.history, step.backup.keep))
    own = state_backups.UNSCHEDULED_KEEP
    assert [step for step in steps if step[1:] != ("h-changes", ())] == [
        *((0, "h", POLICY.keep), (24, "h", POLICY.keep), (25, "h-changes", own)),
        *((48, "h", POLICY.keep), (49, "h-changes", own)),
    ]


def test_retry_of_a_scheduled_backup_is_scheduled():
    _, status = attempt(StateBackup(location="/backups"), START)
    _, status = attempt(status, START + 24 * HOUR, backups=(), error="refused")
    assert not attempt(status, START + 25 * HOUR)[0].unscheduled


def test_removal_of_keys_ignores_a_password_from_after_the_request():
    contents = [records.Content(id="", owner="s", number=n, data=b"%d" % n, created_at=n) for n in (1, 2, 3)]
    view = build_view(None)
    view.secrets.by = lambda *_: iter([SimpleNamespace(id="s")])
    view.contents, view.nodes = SimpleNamespace(by=lambda *_: contents), {}
    operation = volume_records.VolumeOperation(id="1", kind="rekey", target="n", forced=True, started_at=2)
    step = VolumeStep(id="1", action="rekey", backup=POLICY, password=b"3", former_passwords=(b"2", b"1"))
    step = REKEY.build_step(view, VOLUME, operation, step)
    assert (step.remove_keys, step.password, step.former_passwords) == (True, b"2", (b"1",))
