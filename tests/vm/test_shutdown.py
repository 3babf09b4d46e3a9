"""A plain reboot, with the systemd cgroup driver and systemd's real order of stopping units."""

import shlex

import pytest

from tests.vm.vm_swarm import DOCKER, IMAGE, MANAGER, NUMBERS, WORKER

PORT = 8091
LOG = "/srv/stops/log"
SIGNAL_IMAGE = "127.0.0.1:5000/usr2:1"
STOP_S = 35  # above the engine's default grace period and the agent unit's own stop timeout
RECORDERS = ("by-spec", "by-image")
SCRIPT = f"""
log() {{ echo "$0 $1" >>/stops/log; }}
for signal in USR1 USR2; do trap "log $signal; sleep {STOP_S}; log clean; exit 0" $signal; done
trap "log TERM" TERM
log start
while :; do sleep 999 & wait; done
"""


@pytest.fixture(scope="module", autouse=True)
def services(swarm):
    commit = f"{DOCKER} commit $made {SIGNAL_IMAGE}"
    create = f"{DOCKER} create --stop-signal SIGUSR2 {IMAGE}"
    for number in NUMBERS:
        swarm.ssh(number, f"mkdir -p /srv/stops && : >{LOG}")
        swarm.ssh(number, f"made=$({create}) && {commit} && {DOCKER} rm $made")
    options = (
        "--mode global --stop-grace-period 2m --mount type=bind,src=/srv/stops,dst=/stops --entrypoint sh"
    )
    command = f"-c {shlex.quote(SCRIPT)}"
    try:
        swarm.create_service("by-spec", f"{options} --stop-signal SIGUSR1", IMAGE, f"{command} by-spec")
        swarm.create_service("by-image", options, SIGNAL_IMAGE, f"{command} by-image")
        swarm.create_service("front", f"--replicas 2 --publish {PORT}:8080")
        yield
    finally:
        swarm.remove_services("front", *RECORDERS)


def wait_until_complete(swarm):
    for name in (*RECORDERS, "front"):
        swarm.expect(f"two tasks of {name}", lambda name=name: len(swarm.list_tasks(name)) == 2)
    for number in NUMBERS:
        swarm.expect(f"the port on {number}", lambda n=number: None not in swarm.list_backends(n, PORT))


def read_log(swarm, number):
    return swarm.ssh(number, f"cat {LOG}").splitlines()


def clear_log(swarm, number):
    started = {f"{name} start" for name in RECORDERS}
    swarm.expect("the signal handlers", lambda: started <= set(read_log(swarm, number)))
    swarm.ssh(number, f": >{LOG}")


def test_restart_of_the_agent_or_the_engine_stops_no_task(swarm):
    wait_until_complete(swarm)
    before = {name: swarm.list_tasks(name) for name in RECORDERS}
    swarm.ssh(WORKER, "systemctl restart swarm-agent")
    swarm.ssh(WORKER, "systemctl restart docker")
    wait_until_complete(swarm)
    running = set(swarm.ssh(WORKER, f"{DOCKER} ps --quiet --no-trunc").split())
    assert all(running & containers for containers in before.values()), swarm.describe()
    assert [line for line in read_log(swarm, WORKER) if not line.endswith(" start")] == []


@pytest.mark.parametrize(
    ("number", "other"), [(WORKER, MANAGER), (MANAGER, WORKER)], ids=["worker", "manager"]
)
def test_plain_reboot_stops_tasks_cleanly_and_loses_no_request(swarm, number, other):
    wait_until_complete(swarm)
    if not all(swarm.list_processes("front", n) for n in NUMBERS):  # an earlier reboot has moved both
        swarm.ssh(MANAGER, "swarmctl rebalance --apply front")
    swarm.expect("a replica on each host", lambda: all(swarm.list_processes("front", n) for n in NUMBERS))
    swarm.expect("both replicas to respond", lambda: len(swarm.list_backends(other, PORT) - {None}) == 2)
    clear_log(swarm, number)
    with swarm.load(PORT, [other]):
        swarm.reboot(number)
        stops = [line for line in read_log(swarm, number) if not line.endswith(" start")]
        journal = swarm.ssh(number, "journalctl --boot=-1 --lines=150 --output=short-monotonic", check=False)
        print(journal)
        # Both signals precede both ends, so the tasks stopped in parallel.
        assert sorted(stops[:2]) == ["by-image USR2", "by-spec USR1"], stops
        assert sorted(stops[2:]) == ["by-image clean", "by-spec clean"], stops
        swarm.expect("the tasks to return", lambda: len(read_log(swarm, number)) >= 6, timeout=300)
        wait_until_complete(swarm)
