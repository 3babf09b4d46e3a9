"""Operations on hosts: the playbooks, and the faults of the catalogue."""

import contextlib
import threading
import time

from devtools import released
from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import Failure, run
from tests.operations import health, verdicts
from tests.operations.on_services import check_revoked_key, issue_key
from tests.operations.plan import FAULTS
from tests.operations.user import AGENT_RESTARTED, VOLUME_BUSY

PLAYBOOK = "ansible-playbook swarm.cluster"
UNREPORTED_FAULT_S = 20  # how long a fault lasts that causes no notification
IDLE_PROBE_S = 300  # after this time without a start, a host tests its runtime
# These faults impair a host's proxy and tasks, as do those that can mark its node down.
_IMPAIRING_HOST = ("manager_stopped", "memory_pressure", "overlay_port_blocked", "large_packets_dropped")
_ON_IDLE_HOST = ("runc_missing",)  # no web server dies, so no failed start reveals it
_ENDING_TASKS = ("pids_exhausted",)
# The host's web servers get requests from all proxies, but cannot use the database.
_IMPAIRING_QUERIES = ("netd_stopped", "netd_frozen", "large_packets_dropped")
_ROOT_CERTIFICATE = "/var/lib/swarm-agent/certificates/swarm-root-ca.crt"
_RUNNING_VERSION = "cut -d/ -f4 /proc/$(systemctl show --value -p MainPID swarm-agent)/cmdline"


def resolve_commit(name):
    return run(["git", "-C", str(ROOT), "rev-parse", "--verify", "--short=12", name or "HEAD"]).stdout.strip()


def switch_checkout(user, commit):
    user.type(f"ln -sfn {released.check_out(commit)} ~/swarm-agent")


@contextlib.contextmanager
def keeping_processes(user, ignored=""):
    """No task restarts, except those of the service ``ignored``."""
    service = "db" if user.partner and user.partner.operation.kind != "doctor" else None
    before = [one for one in user.probes.list_processes(user.state.hosts, service) if one.service != ignored]
    yield
    replaced = set(before) - set(user.probes.list_processes(user.state.hosts))
    user.claim([f"it replaced {replaced}"] if replaced else [])


def restarting_agents(user):
    """Agents may restart, but no task does."""
    user.effects.append(AGENT_RESTARTED)
    return keeping_processes(user)


def site(user):
    with restarting_agents(user):
        user.begin(f"{PLAYBOOK}.site")


def upgrade(user):
    switch_checkout(user, resolve_commit(user.state.commit))
    with restarting_agents(user):
        user.begin(f"{PLAYBOOK}.upgrade -e cluster_engine=false")
    wanted = user.ask("swarmctl --version").split()[-1]
    running = {user.lab.machines.run(number, _RUNNING_VERSION).strip() for number in user.state.hosts}
    user.claim([f"a host runs {version}" for version in running if not version.startswith(wanted)])
    user.state.levels = {}  # another release has its own


def rotate_ca(user):
    def read_roots():
        return {user.probes.read_file(number, _ROOT_CERTIFICATE) for number in user.state.hosts}

    old = min(read_roots())
    with restarting_agents(user):
        user.begin(f"{PLAYBOOK}.rotate_ca")
    health.wait_until_empty(
        "the hosts to drop the old root", lambda: ["a host trusts it" for one in read_roots() if old in one]
    )


def _claim_empty(user, number):
    found = user.probes.list_processes([number])
    user.claim([f"host {number} still runs {[one.service for one in found]}"] if found else [])


def drain(user):
    number = user.remember_host(lambda: user.choose_host(user.state.hosts))
    command = f"{PLAYBOOK}.drain --limit {user.lab.hosts.name(number)}"
    if user.has_database(number):
        user.disturb(stops_database=True, max_outage_s=verdicts.RECOVERY_S)
        user.effects.append(VOLUME_BUSY)
    user.effects.append(user.lab.hosts.name(number))
    try:
        user.begin(command)
        _claim_empty(user, number)
    finally:
        user.type(f"{command} -e cluster_availability=active")


@contextlib.contextmanager
def _supplying_power(user, number):
    """A host that reboots is a container that has ended."""
    over = threading.Event()

    def watch():
        while not over.wait(1):
            if not user.lab.is_on(number):
                user.lab.hosts.start(number)
                user.record_repair()

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        yield
    finally:
        over.set()
        watcher.join()


def reboot(user):
    lab, number = user.lab, user.remember_host(lambda: user.choose_host(user.state.hosts))
    init = lab.machines.find_init(number)
    # Each run of the playbook gets as long to take the host down as to bring it back.
    outage_s = 2 * verdicts.RECOVERY_S * (1 + user.operation.is_interrupted)
    user.disturb([number], stops_database=user.has_database(number), max_outage_s=outage_s)
    if user.operation.is_interrupted:
        user.rebooting_host = lab.hosts.name(number)
    with _supplying_power(user, number):
        user.begin(f"{PLAYBOOK}.reboot --limit {lab.hosts.name(number)}")
    user.claim(["the host has not rebooted"] if lab.machines.find_init(number) == init else [])
    user.claim(health.compare_nodes(lab))


def add_host(user):
    lab, state = user.lab, user.state
    number = user.remember_host(lambda: min({1, 2, 3, 4, 5} - set(state.hosts)))
    group = state.managers if user.option == "manager" else state.workers
    user.note(f"rent {lab.hosts.name(number)}")
    lab.rent([number])
    user.scene.avoided.add(number)
    group[:] = sorted({*group, number})
    user.type(lab.format_inventory_command())
    user.begin(f"{PLAYBOOK}.site --limit {lab.hosts.name(number)}")
    user.claim(health.compare_nodes(lab, user.manager))
    lab.point_domain(state.managers)
    user.scene.avoided.discard(number)
    check_revoked_key(user)


def remove_host(user):
    """The host leaves DNS first. Three managers remain."""
    lab, state = user.lab, user.state
    number = user.remember_host(lambda: user.choose_host(state.workers or state.managers))
    name, remaining = lab.hosts.name(number), [other for other in state.managers if other != number]
    user.note(f"remove {name} from DNS")
    lab.point_domain(remaining)
    user.disturb([number], stops_database=user.has_database(number), max_outage_s=verdicts.RECOVERY_S)
    user.effects.append(VOLUME_BUSY)
    if number in state.hosts:
        user.begin(f"{PLAYBOOK}.reset --limit {name}")
        _claim_empty(user, number)
    state.managers, state.workers = remaining, []
    user.type(lab.format_inventory_command())
    user.claim(health.compare_nodes(lab))
    user.note(f"give up {name}")
    lab.destroy(number)
    if state.deployer_host == number:
        issue_key(user)


def wait_for_notification(user, number, alert, since):
    name, reports = user.lab.hosts.name(number), user.state.reports
    health.wait_until_empty(
        "the notification",
        lambda: verdicts.judge_notification(list(reports), since, name, alert),
        health.SETTLE_S + IDLE_PROBE_S * ("ENGINE_FAILING" in alert.codes),
    )


def _apply(user, number, step, **variables):
    if callable(step):
        user.note(f"{step.__name__} {user.lab.hosts.name(number)}")
        step(user.lab.machines, number)
    elif step:
        user.note(f"on {user.lab.hosts.name(number)}: {'; '.join(step.strip().splitlines())}")
        user.lab.machines.run(number, step, **variables)


def repair_fault(user):
    number, name = user.state.repair
    _apply(user, number, FAULTS[name].repair)
    user.state.repair = None


def describe_impairment(entry, has_database):
    """Return the fields of a fault's disturbance. A proxy and a running database need no engine."""
    impairs_host = entry.down is not False or entry.name in _IMPAIRING_HOST
    impairs_tasks = impairs_host or entry.name in _ENDING_TASKS
    return {
        "stops_database": has_database,
        "fails_writes": (has_database and impairs_tasks) or entry.name in _IMPAIRING_QUERIES,
        "keeps_serving": not impairs_host,
        "is_planned": entry.graceful,
        "can_be_down": entry.down is not False or entry.name == "manager_stopped",
    }


def fault(user):
    """As in the catalogue's test, a web server dies too, so that the swarm has to replace a task."""
    entry, servers = FAULTS[user.option], user.probes.list_processes(user.state.hosts, "web")
    number = user.choose_host({one.host for one in servers})
    server = next(one.pid for one in servers if one.host == number)
    pid = int(user.lab.machines.run(number, f"ps -o ppid= {server}"))  # the container's init
    user.disturb([number], **describe_impairment(entry, user.has_database(number)))
    user.state.repair, start = (number, entry.name), time.time()
    user.lab.save()
    try:
        _apply(user, number, entry.inject, WEB_PID=pid, RELAY_PID=pid)
        if not entry.graceful and entry.name not in _ON_IDLE_HOST:
            _apply(user, number, "kill -KILL $WEB_PID || true", WEB_PID=pid)
        user.amend_disturbance(injected_at=time.time())
        user.scene.has_begun.set()
        if entry.alert:
            wait_for_notification(user, number, entry.alert, start)
        else:
            time.sleep(UNREPORTED_FAULT_S)
    except Failure:
        user.lab.save_journals(f"{len(user.state.done) + 1}-during")
        raise
    finally:
        repair_fault(user)
        user.record_repair()
