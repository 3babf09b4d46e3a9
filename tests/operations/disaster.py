"""The loss of all hosts, and the recovery from the bucket."""

import time

from tests.operations import health
from tests.operations.on_data import back_up_state, check_newest_backup
from tests.operations.on_hosts import PLAYBOOK
from tests.operations.on_services import check_revoked_key

STATE_DELAY_S = 300  # the bucket has every change after this time
RESTORE = (
    f"{PLAYBOOK}.restore -e cluster_backup_target=offsite "
    "-e cluster_backup_password_file=$PWD/state.password -e cluster_backup_env_file=$PWD/s3.env"
)


def _wait_for_state_backup(user):
    """Wait as long as the manual allows, unless a backup is newer than the last step."""
    changed_at = user.state.changed_at
    user.note("wait until the bucket must have the last change")
    while time.time() < changed_at + STATE_DELAY_S and user.probes.find_newest_state().at < changed_at:
        time.sleep(10)
    if user.probes.find_newest_state().at < user.state.declared_at:
        user.scene.violations.append(f"after {STATE_DELAY_S} s, the bucket still lacks the last declaration")


def _lose_hosts(user):
    if user.option == "announced":
        back_up_state(user)
    else:
        _wait_for_state_backup(user)
    return user.state.managers[0]


def disaster(user):
    lab, state = user.lab, user.state
    user.remember_host(lambda: _lose_hosts(user))  # a repeated step has no swarm to wait for
    user.disturb(state.hosts, stops_database=True, is_planned=False)
    user.scene.avoided.clear()
    user.note("lose all hosts, and rent new ones with their names")
    for number in state.hosts:
        lab.destroy(number)
    state.reports.clear()  # the restored swarm may not know what was open
    snapshot, stored = check_newest_backup(lab)
    state.loss_since = min(state.loss_since, snapshot.at)
    lab.rent(state.hosts)
    user.begin(f"{RESTORE} -e cluster_force=true")
    user.record_repair()
    user.claim(health.compare_processes(lab) + health.compare_nodes(lab))
    missing = set(stored) - set(user.probes.read_rows(state.hosts))
    user.claim([f"{len(missing)} rows of the backup are missing"] if missing else [])
    listing = "docker --context ci service ls"
    user.fail(listing, "swarmctl identity confirm ci", codes=(1,))
    user.type(f"swarmctl identity confirm ci --key $({listing} 2>&1 | grep -o 'SHA256:[^ ]*')")
    user.type(listing)
    check_revoked_key(user)
