"""The person who carries out one operation: types its commands, and judges their errors."""

import json
import re
import threading
import time

from devtools.hosts.shell import Failure
from tests.operations import health, verdicts
from tests.operations.laptop import TIMEOUT_S

# What a command's error may name while another operation has this effect.
DATABASE_STOPPED = r"notes_db|notes_migrate|notes_data|notes_uploads|psycopg2"
AGENT_RESTARTED = (
    r"leader|lost the connection|connection (was )?(closed|reset|refused)|cannot (reach|connect)"
)
WEB_CHANGED = r"another (update|deployment)|deployment \d+|out of sequence"
VOLUME_BUSY = r"operation in progress"
# The swarm's schedules can be in any command's way.
_SCHEDULED = (r"operation in progress \((backup|rekey|verify)\)", r"still active, and \S+overlap is forbid")


class Scene:
    """What the users of one step share."""

    def __init__(self):
        self.avoided = set()  # hosts that get no commands
        self.declared = {}
        self.violations = []  # that do not end an operation
        self.has_begun = threading.Event()
        self.is_abandoned = False


class User:
    def __init__(self, lab, operation, scene):
        self.lab, self.state, self.expected, self.probes = lab, lab.state, lab.state.expected, lab.probes
        self.operation, self.option, self.scene = operation, operation.option, scene
        self.partner, self.is_second = None, False
        self.effects = []
        self._disturbance = None  # the index of this user's last one
        self.rebooting_host = ""  # that this user's interrupted command may have left switched off
        self.is_done, self.is_idle = threading.Event(), threading.Event()

    # Hosts

    def choose_host(self, candidates):
        """The database's host comes first."""
        owners = [one.host for one in self.probes.list_processes(candidates, "db")]
        ordered = sorted(candidates, key=lambda number: (number not in owners, number))
        return ordered[self.operation.rank % len(ordered)]

    def remember_host(self, choose):
        """Return the same host if the step is repeated after an interruption."""
        if self.operation.kind not in self.state.chosen:
            self.state.chosen[self.operation.kind] = choose()
            self.lab.save()
        return self.state.chosen[self.operation.kind]

    def has_database(self, number):
        """True also if none runs, because it may wait for this host."""
        return all(one.host == number for one in self.probes.list_processes(self.state.hosts, "db"))

    @property
    def manager(self):
        usable = [number for number in self.state.managers if number not in self.scene.avoided]
        return usable[self.operation.rank % len(usable)]

    # Declarations

    def take_serial(self):
        self.state.serial += 1
        return 2 * self.state.serial + self.is_second

    def declare(self, **values):
        for field, value in values.items():
            self.scene.declared.setdefault(field, set()).add(value)
            setattr(self.expected, field, set(self.scene.declared[field]))

    def disturb(self, numbers=(), *, stops_database=False, **fields):
        """Note that these hosts are away, or the database is, at most until the step has settled."""
        names = tuple(map(self.lab.hosts.name, numbers))
        disturbance = verdicts.Disturbance(time.time(), hosts=names, stops_database=stops_database, **fields)
        self.state.disturbances.append(disturbance)
        self._disturbance = self.state.disturbances.index(disturbance)
        self.scene.avoided.update(numbers)
        self.effects += [*names, *[AGENT_RESTARTED] * bool(names), *[DATABASE_STOPPED] * stops_database]

    def amend_disturbance(self, **fields):
        disturbances = self.state.disturbances
        disturbances[self._disturbance] = disturbances[self._disturbance]._replace(**fields)

    def record_repair(self):
        self.amend_disturbance(repaired_at=time.time())

    # Commands

    def note(self, text):
        """Record what is not a command of the laptop."""
        self._record(f"# {text}")

    def _record(self, line):
        self.state.commands.append(line + "    # meanwhile" * self.is_second)
        self.lab.log(f"{'  &' if self.is_second else '  $'} {line}")

    def attempt(self, command, *, interrupt_after=None):
        """Type a command, whatever its result."""
        if self.scene.is_abandoned:
            raise Failure("the step was abandoned")
        if re.search(r"\b(swarmctl|docker) (?!--context|context|-H)", command):
            command = f"export DOCKER_HOST=ssh://root@{self.lab.hosts.name(self.manager)}; {command}"
        self._record(command + (f"    # Ctrl-C after {interrupt_after} s" if interrupt_after else ""))
        result = self.lab.laptop.run(command, interrupt_after=interrupt_after)
        self.lab.log(f"{'  &' if self.is_second else '   '} exit code {result.code}", result.output)
        return result

    def type(self, command, *, codes=(0,)):
        """Type a command that must succeed, if need be once more after a true cause has gone."""
        result = self.attempt(command)
        return result.output if result.code in codes else self.repeat(command, result, codes=codes)

    def repeat(self, command, failure, *, codes=(0,)):
        """Judge a command's error, and type the command again once the cause has gone."""
        causes = [*_SCHEDULED, *(self.partner.effects if self.partner else ())]
        if name := self.rebooting_host:
            causes.append(rf"\[{name}\]: UNREACHABLE")
        self.require(command, failure, verdicts.judge_error(failure.output, causes))
        self._wait_for_causes()
        if "run notes_report" in command:
            self.wait_for_job()
        result = self.attempt(command)
        self.require(command, result, ["it failed again without the cause"] * (result.code not in codes))
        return result.output

    def begin(self, command):
        """Type the operation's main command, which the second user overlaps and Ctrl-C interrupts."""
        self.scene.has_begun.set()
        if self.operation.is_interrupted:
            self.attempt(command, interrupt_after=self.operation.compute_moment(self.operation.rank))
            if "swarmctl volume" in command:  # the operation continues
                self.wait_for_volume()
        return self.type(command)

    def fail(self, command, cause, *, codes=(2,)):
        """Type a command that must fail, and name the cause."""
        result = self.attempt(command)
        self.require(command, result, [f"expected one of {codes}"] * (result.code not in codes))
        self.require(command, result, verdicts.judge_error(result.output, [cause]))
        return result.output

    def require(self, command, result, violations):
        if violations:
            headline = f"`{command}` exited with {result.code}: {verdicts.find_error_line(result.output)}"
            raise Failure(f"{headline}\nViolation: {violations[0]}. Output:\n{result.output[-3000:]}")

    def claim(self, problems):
        """What a command has reported must hold at once."""
        if problems:
            raise Failure(f"after exit code 0 of {self.operation}: {'; '.join(problems)}")

    def ask(self, command, **options):
        return health.ask(self.lab, command, via=self.manager, **options)

    def wait_for_volume(self):
        def list_operations():
            volume = json.loads(self.ask("swarmctl volume inspect notes_data"))
            return [f"it has {volume[key]}" for key in ("Operation", "Verification") if volume.get(key)]

        health.wait_until_empty("the end of the volume's operation", list_operations)

    def wait_for_job(self):
        def list_runs():
            states = self.ask("docker service ps --format '{{.CurrentState}}' notes_report").splitlines()
            return [one for one in states if not re.match("Complete|Failed|Shutdown|Rejected|Orphaned", one)]

        health.wait_until_empty("the end of the job's run", list_runs)

    def wait_for_partner(self):
        """If both wait, the first user goes on."""
        if self.partner:
            self.is_idle.set()
            (self.partner.is_done if self.is_second else self.partner.is_idle).wait(3 * TIMEOUT_S)

    def _wait_for_causes(self):
        self.wait_for_partner()
        if name := self.rebooting_host:
            probe = f"ssh root@{name} true"
            health.wait_until_empty("SSH", lambda: ["it fails"] if self.lab.laptop.run(probe).code else [])
        if self.is_second:
            titles = {one.title for one in self.probes.list_processes(self.state.hosts, "web")}
            health.wait_until_empty(
                "the swarm to recover",
                lambda: (
                    health.compare_pages(self.lab, titles | self.expected.titles)
                    or health.compare_nodes(self.lab, self.manager)
                    or health.list_critical_findings(self.lab)
                ),
            )
        self.wait_for_volume()
