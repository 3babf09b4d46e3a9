"""Operations on the database's volume and on the backups."""

import json
import re
import time
from datetime import datetime

from devtools.hosts.shell import Failure
from tests.faults.alerts import Alert
from tests.operations import health, verdicts
from tests.operations.on_hosts import wait_for_notification
from tests.operations.user import VOLUME_BUSY

KEYS = "printf 'AWS_ACCESS_KEY_ID=%s\\nAWS_SECRET_ACCESS_KEY=%s\\n' YOUR_KEY"
_UNITS_S = {"h": 3600, "m": 60, "s": 1}


def _list_volumes(user):
    return ["notes_data"] + ["notes_uploads"] * bool(user.expected.upload)


def wait_for_standby(user):
    """Each volume has a standby with a snapshot from after this call began."""
    start = time.time()

    def list_problems():
        volumes = [json.loads(user.ask(f"swarmctl volume inspect {name}")) for name in _list_volumes(user)]
        return [
            f"{one['Name']} has the standbys {one['Standbys']}"
            for one in volumes
            if not any(_is_after(standby["SnapshotAt"], start) for standby in one["Standbys"])
        ]

    health.wait_until_empty("a standby with a snapshot", list_problems)


def _is_after(text, moment):
    return bool(text) and datetime.fromisoformat(text).timestamp() > moment


def check_newest_backup(lab):
    """Start a database from it, which must have the rows from before. Returns the backup and its rows."""
    state, snapshot = lab.state, lab.probes.find_newest_backup()
    rows = lab.probes.read_backed_up_rows(snapshot)
    if violations := verdicts.judge_rows(dict(state.acknowledged), rows, state.given_up, snapshot.at):
        raise Failure(f"in the backup {snapshot.id[:8]}, {'; '.join(violations)}")
    lab.log(f"    the backup {snapshot.id[:8]} restores with {len(rows)} rows")
    return snapshot, rows


def backup(user, command="swarmctl volume backup notes_data"):
    start = time.time()
    user.effects.append(VOLUME_BUSY)
    user.begin(command)
    snapshot, _ = check_newest_backup(user.lab)
    user.claim([] if snapshot.at >= int(start) else ["the bucket has no new backup of the volume"])
    back_up_state(user)
    return snapshot


def back_up_state(user):
    start = time.time()
    user.type("swarmctl backup")
    snapshot = user.probes.find_newest_state()
    user.claim([] if snapshot.at >= int(start) else ["the bucket has no new backup of the state"])
    user.probes.read_state_backup(snapshot)


def refused_backup(user):
    """The bucket refuses wrong keys, and the backup succeeds once they are corrected."""
    user.wait_for_volume()
    user.scene.has_begun.set()
    try:
        user.type(f"{KEYS} WRONG | swarmctl secret set s3.env")
        user.fail("swarmctl volume backup notes_data", "credentials|signature")
    finally:
        user.type("swarmctl secret set s3.env s3.env")
    backup(user)


def rotate_password(user):
    name = f"{user.option}.password"
    user.effects.append(VOLUME_BUSY)
    user.type(f"cp {name} old.password; openssl rand -hex 32 >{name}")
    user.begin(f"swarmctl secret set {name} {name}")
    if user.option == "state":
        back_up_state(user)
        return
    for volume in _list_volumes(user):
        user.type(f"swarmctl volume rekey {volume} --remove-old")
    check_newest_backup(user.lab)
    try:
        user.probes.find_newest_backup(password_file="old.password")
    except Failure as error:
        if "wrong password" not in str(error):
            raise
    else:
        user.claim(["the old password still opens the repository"])


def _prune_group(user, options=""):
    for name in _list_volumes(user):
        _prune(user, f"swarmctl volume prune {name}{options}")


def _prune(user, command):
    """Engine 20.10 removes a volume that it has restarted under only after another restart."""
    for _ in user.state.hosts:
        result = user.attempt(command)
        if re.search(
            r"in progress \((backup|rekey|verify)\)", result.output
        ):  # a scheduled one hides that error
            user.wait_for_volume()
            result = user.attempt(command)
        found = re.search("on \\S+-(\\d+): Docker Engine has lost count of", result.output)
        if not found:
            break
        number = int(found[1])
        is_true = user.probes.has_engine_restarted(number)
        user.require(command, result, [] if is_true else ["but that engine has not restarted"])
        user.disturb([number], can_be_down=False, keeps_serving=True)
        user.type(f"ssh root@{user.lab.hosts.name(number)} systemctl restart docker")
    if result.code:
        user.repeat(command, result)


def restore(user):
    user.wait_for_volume()
    before = user.probes.read_rows(user.state.hosts)
    snapshot, stored = check_newest_backup(user.lab)
    user.state.loss_since = min(user.state.loss_since, snapshot.at)
    user.disturb(stops_database=True, max_outage_s=verdicts.RECOVERY_S)
    user.effects.append(VOLUME_BUSY)
    user.begin("swarmctl volume restore notes_data")
    present = user.probes.read_rows(user.state.hosts)
    if violations := verdicts.judge_restored_rows(before, stored, present):
        # A scheduled backup may have come first.
        stored = user.probes.read_backed_up_rows(newer := user.probes.find_newest_backup())
        user.claim(violations if newer == snapshot else verdicts.judge_restored_rows(before, stored, present))
    _prune(user, "swarmctl volume prune notes_data --force")


def _claim_owner(user, is_right):
    owner = user.probes.find_database(user.state.hosts).host
    user.claim([] if is_right(owner) else [f"the database runs on host {owner}"])


def move(user):
    owner = user.probes.find_database(user.state.hosts).host
    target = user.choose_host([number for number in user.state.hosts if number != owner])
    user.disturb(stops_database=True, max_outage_s=verdicts.RECOVERY_S)
    user.effects.append(VOLUME_BUSY)
    user.begin(f"swarmctl volume move notes_data {user.lab.hosts.name(target)}")
    _claim_owner(user, lambda number: number == target)
    _prune_group(user)


def failover(user):
    """The database's host loses power, and returns after its standby has taken over."""
    wait_for_standby(user)
    lab, owner = user.lab, user.probes.find_database(user.state.hosts).host
    user.disturb([owner], stops_database=True, is_planned=False)
    user.note(f"cut the power of {lab.hosts.name(owner)}")
    start = time.time()
    lab.hosts.kill(owner)
    user.amend_disturbance(injected_at=time.time())
    try:
        wait_for_notification(user, owner, Alert("NODE_DOWN", "heartbeat"), start)
        command = "swarmctl volume failover notes_data --force"
        loss = re.search(r"--accept-loss (\w+)", user.fail(command, r"may lack \w+ of writes"))[1]
        seconds = sum(int(count) * _UNITS_S[unit] for count, unit in re.findall(r"(\d+)([hms])", loss))
        user.state.loss_since = min(user.state.loss_since, start - seconds)
        lab.save()
        user.type(f"{command} --accept-loss {loss}")
        _claim_owner(user, lambda number: number != owner)
    finally:
        user.note(f"start {lab.hosts.name(owner)}")
        lab.hosts.start(owner)
        user.record_repair()
    health.settle(lab)
    _prune_group(user, " --force")
