"""Operations that edit the inventory: its workloads, defaults and policy, and its hosts' states."""

import contextlib
import json
import re
import time
from datetime import datetime

from tests.faults.alerts import Alert
from tests.operations import health, verdicts
from tests.operations.installation import SECRETS
from tests.operations.inventory import STATUS_REPLICAS, format_inventory_command
from tests.operations.on_data import wait_for_standby
from tests.operations.on_hosts import PLAYBOOK, keeping_processes, restarting_agents, wait_for_notification
from tests.operations.on_services import DEPLOY, check_revoked_key, issue_key, redeploy
from tests.operations.state import StatusPage
from tests.operations.user import AGENT_RESTARTED, VOLUME_BUSY

CONVERGE = f"{PLAYBOOK}.site --tags workloads"
# It deletes the settings that the defaults replace, so that later steps depend on the defaults.
SWITCH_FILE = (
    "sed -i '/update_config/d; /volume-affinity/d; /^x-swarm-defaults/d' compose.yaml; "
    "echo 'x-swarm-defaults: recommended' >>compose.yaml"
)
# The worker gets a volume in the database's group. Failovers stay manual, as the verdicts assume.
ADD_GROUP = (
    "grep -q x-swarm-standbys compose.override.yaml || sed -i "
    "-e '/^services:/i x-swarm-standbys: 1\\nvolumes: {uploads: }' "
    "-e '/^services:/a \\  worker:\\n    volumes: [uploads:/uploads]\\n    deploy:\\n      labels:' "
    "-e '/^services:/a \\        swarm-agent.volume.backup.target: offsite' "
    "-e '/volume.standbys/a \\        swarm-agent.volume.failover: manual' compose.override.yaml"
)
_STACK_SERVICES = ("notes_web", "notes_worker", "notes_report", "notes_migrate", "notes_db")
_DECLARED = {("service", "status"), ("network", "status"), ("secret", "status-token")}
_UNDECLARED = {
    ("network", "notes_default"),
    *(("service", name) for name in _STACK_SERVICES),
    *(("secret", name) for name in SECRETS),
}


def _save_variables(user, text):
    user.note(f"in group_vars/all.json, {text}")
    user.lab.save()
    user.lab.write_variables()


def _inspect(user, *services):
    return [one["Spec"] for one in json.loads(user.ask(f"docker service inspect {' '.join(services)}"))]


def _read_defaults(user, *services):
    return {spec["Labels"].get("swarm-agent.defaults", "") for spec in _inspect(user, *services)}


def _list_objects(user):
    return {
        (kind, name)
        for kind in ("service", "network", "secret")
        for name in user.ask(f"docker {kind} ls --format '{{{{.Name}}}}'").split()
    }


def _list_declared_processes(user):
    """An old task may still finish its requests."""
    found = user.probes.list_processes(user.state.hosts, "status")
    return [one for one in found if (one.title, one.token) == user.expected.status]


def _edit_lists(user):
    serial, page = user.take_serial(), user.expected.status
    version = page.version if user.option == "secret" else f"v{serial}"
    token = page.token if user.option == "release" else f"status token {serial}"
    user.expected.status = None if user.option == "remove" else StatusPage(version, token)
    user.state.has_lists = True
    _save_variables(user, f"declare {user.expected.status or 'empty lists'}")


def _claim_converged(user):
    """Pruning removes only what the lists have made."""
    wanted = _UNDECLARED | _DECLARED if user.expected.status else _UNDECLARED
    found = _list_objects(user) & (_UNDECLARED | _DECLARED)
    user.claim([] if found == wanted else [f"the swarm lacks {wanted - found}, and has {found - wanted}"])
    if user.expected.status:
        count = len(_list_declared_processes(user))
        user.claim([] if count == STATUS_REPLICAS else [f"{count} status pages are as declared"])
    if user.option == "add":
        chosen = _read_defaults(user, "status")
        user.claim(
            [] if chosen == {""} else [f"the swarm's setting has given the service the label {chosen}"]
        )
    else:
        user.claim(health.compare_status_pages(user.lab))


def workloads(user):
    """The edit reaches the service while it has visitors, and a second run changes nothing."""
    command = CONVERGE
    if user.option == "add":
        command = f"{PLAYBOOK}.site"
        user.effects.append(AGENT_RESTARTED)
    is_serving = user.option in ("release", "secret")
    _edit_lists(user)
    visitors = user.lab.clients.visit_status() if is_serving else contextlib.nullcontext()
    with keeping_processes(user, ignored="status"), visitors:
        user.begin(command)
        _claim_converged(user)
        running = _list_declared_processes(user)
        user.claim(verdicts.judge_unchanged_run(user.type(command)))
        user.claim([] if _list_declared_processes(user) == running else ["a second run has replaced a task"])


def defaults(user):
    """The swarm's setting leaves the deployed stack alone. The line in its file switches it, in place."""
    redeploy(user)  # so that the line is the only change
    health.settle(user.lab)
    before = _read_defaults(user, *_STACK_SERVICES)
    user.state.swarm_defaults = "recommended"
    _save_variables(user, "set swarm_defaults to recommended")
    with restarting_agents(user):
        user.type(f"{PLAYBOOK}.site")
        redeploy(user)
        kept = _read_defaults(user, *_STACK_SERVICES)
        user.claim([] if kept == before else [f"the swarm's setting has changed the stack to {kept}"])
        user.type(SWITCH_FILE)
        user.type("swarmctl stack plan notes")
        redeploy(user)
    chosen, (web,) = _read_defaults(user, *_STACK_SERVICES), _inspect(user, "notes_web")
    user.claim([] if chosen == {"recommended"} else [f"the stack has the defaults {chosen}"])
    order = web.get("UpdateConfig", {}).get("Order")
    user.claim([f"the order {order} has been written into the web servers' spec"] if order else [])


def group(user):
    """One line puts a new volume of another service into the database's group, which keeps its rows."""
    redeploy(user)  # so that the group is the only change
    user.state.allows_group = True
    _save_variables(user, "allow the group's label in the stack's policy")
    with restarting_agents(user):
        user.type(f"{PLAYBOOK}.site")
    user.type(ADD_GROUP)
    user.disturb(stops_database=True, max_outage_s=verdicts.RECOVERY_S)
    user.begin(DEPLOY)
    upload = user.expected.upload or f"upload {user.take_serial()}"
    user.probes.write_upload(user.state.hosts, upload)
    user.expected.upload = upload
    user.claim(health.compare_uploads(user.lab))
    wait_for_standby(user)
    user.type("swarmctl volume backup notes_uploads")
    user.state.levels = {}  # the second volume has its own mounts and snapshots


def _cut_power(user, number):
    wait_for_standby(user)
    user.note(f"cut the power of {user.lab.hosts.name(number)}")
    start = time.time()
    user.lab.hosts.kill(number)
    user.amend_disturbance(injected_at=time.time())
    wait_for_notification(user, number, Alert("NODE_DOWN", "heartbeat"), start)


def _accept_loss(user, output):
    """Only the writes that the run has declared lost may be missing."""
    found = re.findall(r"loss: .* notes_data of .* of (\S+), which lacks", output)
    user.claim([] if found else ["it has not printed the database's loss"])
    user.state.loss_since = min(user.state.loss_since, datetime.fromisoformat(found[-1]).timestamp())


def replace_host(user):
    """One edit and one run replace a host that works or has died, and a second run changes nothing."""
    lab, state, is_lost = user.lab, user.state, user.option == "lost"
    old = user.remember_host(lambda: user.choose_host(state.hosts))
    new = state.chosen.setdefault("replacement", min({1, 2, 3, 4, 5} - set(state.hosts)))
    has_database = old in state.hosts and user.has_database(old)
    # A lost database also waits for the installation of the new host.
    outage_s, start = verdicts.RECOVERY_S * (4 if is_lost else 1), time.time()
    user.disturb([old], stops_database=has_database, is_planned=not is_lost, max_outage_s=outage_s)
    user.effects.append(VOLUME_BUSY)
    if is_lost and lab.is_on(old):
        _cut_power(user, old)
    user.note(f"remove {lab.hosts.name(old)} from DNS, and rent {lab.hosts.name(new)}")
    lab.point_domain([number for number in state.managers if number not in (old, new)])
    lab.rent([new])
    user.scene.avoided.add(new)
    group = state.workers if {old, new} & set(state.workers) else state.managers
    group[:] = sorted({*group, new} - {old})
    lab.save()
    lines = [[*map(lab.hosts.name, one)] for one in (state.managers, state.workers)]
    lines[group is state.workers].insert(0, f"'{lab.hosts.name(old)} swarm_node_state={user.option}'")
    user.type(format_inventory_command(*lines, "hosts.ini"))
    if is_lost:  # the product cannot shorten the time until the user runs the playbook
        user.amend_disturbance(max_outage_s=outage_s + time.time() - start)
    output = user.begin(f"{PLAYBOOK}.site")
    if is_lost and has_database:
        _accept_loss(user, output)
    user.record_repair()
    user.claim(health.compare_nodes(lab, user.manager))
    user.note(f"give up {lab.hosts.name(old)}")
    lab.destroy(old)
    user.claim(verdicts.judge_unchanged_run(user.type(f"{PLAYBOOK}.site")))
    user.type(lab.format_inventory_command())
    lab.point_domain(state.managers)
    user.scene.avoided.discard(new)
    if state.deployer_host == old:
        issue_key(user)
    check_revoked_key(user)
