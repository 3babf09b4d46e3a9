"""Each lasting fault leads to a notification with its cause, and its repair to another.

Nothing asks the swarm for its findings. Faults on different hosts and services overlap, to save time.
"""

import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import pytest

from devtools.hosts import registry
from devtools.hosts.hosts import REGISTRY_NAME, ROOT
from devtools.hosts.shell import Failure
from tests.faults.diagnoses import DIAGNOSES, PRELUDE, SERVICE_HOST, WORKERS
from tests.faults.fault_lab import KINDS, FaultLab
from tests.lib.receivers import WebhookReceiver

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("host-faults")]

LOGS = ROOT / ".cache/logs/fault-notifications"
TIMEOUT_S = 180
SERVICES_A_ROUND = 4


@dataclass
class Outcome:
    subject: str  # the name of the host or service
    line: str = ""  # of the message
    reported_s: float | None = None
    resolved_s: float | None = None
    errors: list[str] = field(default_factory=list)


def plan_rounds(diagnoses):
    """Group the faults so that no host has two at once."""
    rounds = []
    for one in diagnoses:

        def fits(others, one=one):
            if not one.host:
                return sum(not other.host for other in others) < SERVICES_A_ROUND
            return not any(o.host and (o.host == one.host or o.alone or one.alone) for o in others)

        if (found := next(filter(fits, rounds), None)) is None:
            rounds.append(found := [])
        found.append(one)
    return rounds


class Trials:
    """Runs the round of a fault when its outcome is first needed."""

    def __init__(self, lab, receiver, diagnoses):
        self.lab, self.receiver = lab, receiver
        self.rounds, self.outcomes = plan_rounds(diagnoses), {}
        self.unexpected = []

    def get(self, diagnosis):
        if diagnosis.name not in self.outcomes:
            self._run_round(next(one for one in self.rounds if diagnosis in one))
        return self.outcomes[diagnosis.name]

    def _run_round(self, diagnoses):
        for receivers in ({}, {"test": self.receiver.url}):  # afresh, or a reused host would be flapping
            self.lab.call("POST", "/swarm-agent/notifications", {"Receivers": receivers, "Replace": True})
        first = len(self.receiver.messages)
        with ThreadPoolExecutor(len(diagnoses)) as pool:
            outcomes = list(pool.map(self._try, diagnoses))
        self.outcomes.update(zip((one.name for one in diagnoses), outcomes, strict=True))
        subjects = [outcome.subject for outcome in outcomes]
        self.unexpected += [
            line for line in self._list_lines(first, resolved=False) if not any(s in line for s in subjects)
        ]
        with (LOGS / "table.md").open("a") as table:
            for one, outcome in zip(diagnoses, outcomes, strict=True):
                times = (
                    "never" if s is None else f"{s:.0f} s" for s in (outcome.reported_s, outcome.resolved_s)
                )
                print("", one.name, *times, outcome.line, "", sep=" | ", file=table)
        with (LOGS / "messages.txt").open("a") as log:
            log.writelines(f"== {one.title}\n{one.body}\n" for one in self.receiver.messages[first:])
        if any(outcome.errors for outcome in outcomes):
            self.lab.save_logs(LOGS / diagnoses[0].name)
        self.lab.remove_services()

    def _try(self, one):
        lab = self.lab
        outcome = Outcome(lab.hosts.name(one.host) if one.host else one.name)
        try:
            self._apply(one, one.prepare)
            if one.host:  # its task is killed, so that the host has to start a container
                self._run(one, f"create -p 8080 --env 'TASK={one.name} {one.name}' $IMAGES/echo; running")
            tasks = [process for process in lab.find_processes().values() if process.service == one.name]
            first, start = len(self.receiver.messages), time.monotonic()
            try:
                self._apply(one, one.inject)
                for process in tasks if one.name != "host_shut_down" else ():
                    lab.run(one.host, f"kill -KILL {process.pid} || true")
                outcome.line = self._await_line(one, outcome.subject, first, resolved=False)
                outcome.reported_s = time.monotonic() - start
            finally:
                first, start = len(self.receiver.messages), time.monotonic()
                self._apply(one, one.repair)
            self._await_line(one, outcome.subject, first, resolved=True)
            outcome.resolved_s = time.monotonic() - start
        except (Failure, OSError) as error:
            outcome.errors.append(str(error))
        return outcome

    def _apply(self, one, step):
        if callable(step):
            step(self.lab, one.host)
        elif step and one.host:
            self.lab.run(one.host, step)
        elif step:
            self._run(one, step)

    def _run(self, one, script):
        self.lab.run(
            SERVICE_HOST,
            PRELUDE + script,
            NAME=one.name,
            HOST=self.lab.hosts.name(one.host or SERVICE_HOST),
            IMAGES=f"{REGISTRY_NAME}:{registry.OPEN_PORT}",
            LOCKED=f"{REGISTRY_NAME}:{registry.LOCKED_PORT}",
            USER=registry.USER,
            PASSWORD=registry.PASSWORD,
        )

    def _list_lines(self, first, resolved):
        """Return the lines that name a problem, but not its consequences."""
        messages = [m for m in self.receiver.messages[first:] if m.is_resolution == resolved]
        pattern = r"^- ([A-Z_]{5,} .*)" if resolved else r"^([A-Z_]{5,} .*)"
        return [line for message in messages for line in re.findall(pattern, message.body, re.MULTILINE)]

    def _await_line(self, one, subject, first, resolved):
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            for line in self._list_lines(first, resolved):
                if line.split()[0] in one.codes.split() and subject in line:
                    return line
            time.sleep(0.25)
        got = [line for line in self._list_lines(first, resolved) if subject in line]
        raise Failure(f"no message {'after the repair' if resolved else f'with {one.codes}'}, but {got}")


@pytest.fixture(scope="module")
def trials(request):
    lab = FaultLab({**KINDS, **{worker: KINDS[kind] for kind, worker in WORKERS.items()}})
    keep = bool(os.environ.get("SWARM_FAULTS_KEEP"))
    selected = [i.callspec.params.get("diagnosis") for i in request.session.items if hasattr(i, "callspec")]
    LOGS.mkdir(parents=True, exist_ok=True)
    (LOGS / "table.md").write_text(
        "| Fault | Reported after | Resolved after | Message |\n|---|---|---|---|\n"
    )
    (LOGS / "messages.txt").write_text("")
    try:
        if not (keep and lab.hosts.running()):
            lab.hosts.down()
            lab.install({SERVICE_HOST: {"swarm_agent_volumes": True, "swarm_agent_volume_pool_size": "1G"}})
        lab.remove_services()
        with WebhookReceiver(str(lab.hosts.subnet.network_address + 1)) as receiver:
            yield Trials(lab, receiver, [one for one in DIAGNOSES if one in selected])
    finally:
        if not keep:
            lab.hosts.down()


@pytest.mark.parametrize("diagnosis", DIAGNOSES, ids=lambda one: one.name)
def test_fault_and_repair_are_reported(trials, diagnosis):
    outcome = trials.get(diagnosis)
    assert not outcome.errors, f"logs: {LOGS}"
    cause = outcome.line.partition(" ")[2].replace(diagnosis.name, "")
    assert re.search(diagnosis.words, cause, re.IGNORECASE), outcome.line


def test_nothing_else_is_reported(trials):
    assert trials.unexpected == []
