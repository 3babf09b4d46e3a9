"""Judges what was observed from outside the product. Pure: each ``judge_`` function returns violations.

Times are seconds since the epoch. The hosts share the machine's clock.
"""

import re
import time
from collections import Counter
from typing import NamedTuple

NEVER = 1e11  # JSON has no infinity
# The documented timeouts in a row: an election, the grace after it, missed heartbeats, an unreported exit.
DETECTION_S = 1 + 4 + 3.5 + 4.5
# An engine proves stable, a lease is fenced, the restart delay and a health check pass, and programs start.
RECOVERY_S = 10 + 16 + 5 + 5 + 24
MESSAGE_DELAY_S = 120  # a finding is reported within this time
FLAPPING_S = 1800 + MESSAGE_DELAY_S
RECENT_S = 3600 + MESSAGE_DELAY_S
_ABOUT_THE_LAST_HOUR = ("UPDATE_ROLLED_BACK", "DEPLOYMENT_FAILED", "OOM_KILLED")
_DATABASE_AWAY = ("VOLUME_UNAVAILABLE", "ROUTE_FAILING")
_DAMAGE = ("MANAGERS_DIFFER", "VOLUME_BACKUP_DAMAGED", "STATE_BACKUP_DAMAGED")  # no operation causes any
_HOST = re.compile(r"\b[a-z][\w-]*-\d+\b")
_QUOTED_LOG = re.compile(r"^ +\| .*", re.MULTILINE)  # of the task that swarmctl's error is about
_CRASH = re.compile(r"Traceback \(most recent call last\)|^goroutine \d+ \[", re.MULTILINE)
# An error of swarmctl, docker or Ansible, with its indented lines.
_ERROR = re.compile(
    r"^(?:swarmctl: |fatal: |failed: |\[ERROR\]|[Ee]rror\b|Cannot connect|\S+: [Ee]rror (?:response|during))"
    r".*(?:\n[ \t].*)*",
    re.MULTILINE,
)


class Request(NamedTuple):
    start: float
    end: float
    host: str
    row: int  # 0: it does not need the database
    error: str = ""


class Disturbance(NamedTuple):
    """A period in which the test itself has impaired something."""

    start: float
    end: float = NEVER
    hosts: tuple[str, ...] = ()  # off or faulty
    stops_database: bool = False
    is_planned: bool = True  # otherwise any request may fail until the swarm has detected it
    can_be_down: bool = True  # false if their agents stay connected
    keeps_serving: bool = False  # requests to those hosts must succeed all the same
    fails_writes: bool | None = None  # overrides ``stops_database`` for requests, not for findings
    injected_at: float = 0  # if that took until after ``start``
    repaired_at: float = NEVER
    max_outage_s: float = NEVER  # from the first failed request, if the product decides when it ends

    def overlaps(self, start, end):
        return self.start <= end and start <= self.end


class Report(NamedTuple):
    """One problem in a notification, or in the output of ``swarmctl doctor``."""

    at: float
    code: str
    text: str
    is_critical: bool = False
    is_resolution: bool = False
    is_flapping: bool = False

    @property
    def hosts(self):
        return frozenset(_HOST.findall(self.text))


class Level(NamedTuple):
    """A measure may grow to ``factor`` times its first value, plus ``slack``."""

    factor: float
    slack: int


# The highest value among the hosts. The slack covers one host that leads and runs every task.
LEVELS = {
    "memory_mib": Level(1.5, 0),
    "open_files": Level(1, 40),
    "containers": Level(1, 45),  # nine slots, each with a history of five tasks
    "rules": Level(1, 10),
    "mounts": Level(1, 30),
    "state_mib": Level(1, 150),  # the Raft log between two snapshots
    "engine_mib": Level(1, 50),
    "pool_mib": Level(2, 200),  # PostgreSQL's write-ahead log
}


def _format_time(at):
    return time.strftime("%T", time.gmtime(at))


def _format_numbers(numbers):
    return f"{len(numbers)} rows from {min(numbers)} to {max(numbers)}"


# Commands


def judge_error(output, causes):
    """Require one of ``causes``, regular expressions for what was in the command's way, in its error.

    Progress and warnings do not count, because they name services and hosts whatever has failed.
    """
    if _CRASH.search(_QUOTED_LOG.sub("", output)):
        return ["it crashed with a traceback"]
    errors = _ERROR.findall(output)
    text = " ".join(" ".join(errors + _QUOTED_LOG.findall(output)).split())
    if errors and any(re.search(cause, text, re.IGNORECASE) for cause in causes):
        return []
    return [f"its error names no true cause (accepted: {'; '.join(causes) or 'none'})"]


def find_error_line(output):
    """Return the last line that looks like the error of a command or a playbook."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    errors = [line for line in lines if re.match(r"\W*error", line, re.IGNORECASE)]
    return (errors or lines or ["no output"])[-1][:300]


def judge_unchanged_run(output):
    """A playbook's recap shows no change on any host."""
    counts = re.findall(r"^(\S+) +: ok=\d+ +changed=(\d+)", output, re.MULTILINE)
    if not counts:
        return ["the playbook has printed no recap"]
    return [f"a second run has changed {count} tasks on {host}" for host, count in counts if int(count)]


# Rows


def list_lost_rows(acknowledged, present, given_up):
    return acknowledged.keys() - set(present) - set(given_up)


def judge_rows(acknowledged, present, given_up, loss_since=NEVER):
    """``acknowledged``: times by row. ``loss_since``: where the stated loss of a restore or failover begins.

    ``given_up``: the rows of earlier losses.
    """
    lost = [row for row in list_lost_rows(acknowledged, present, given_up) if acknowledged[row] < loss_since]
    twice = [row for row, count in Counter(present).items() if count > 1]
    violations = [f"{_format_numbers(twice)} were written twice"] if twice else []
    if lost:
        first = _format_time(min(acknowledged[row] for row in lost))
        stated = f", before the stated loss from {_format_time(loss_since)}" * (loss_since < NEVER)
        violations.append(f"{_format_numbers(lost)} are lost, acknowledged from {first}{stated}")
    return violations


def judge_restored_rows(before, stored, present):
    """Of the rows from before a restore, exactly those in the backup are present."""
    missing, extra = set(stored) - set(present), set(before) & set(present) - set(stored)
    return [
        *([f"the restore lacks {_format_numbers(missing)} of the backup"] if missing else []),
        *([f"the restore kept {_format_numbers(extra)} that the backup lacks"] if extra else []),
    ]


def judge_writers(sightings):
    """``sightings``: times, each with the host of every running database."""
    if not any(hosts for _, hosts in sightings):
        return ["the watch for a second database has not seen the first"]
    wrong = [(at, hosts) for at, hosts in sightings if len(hosts) > 1]
    return [f"databases ran on {hosts} at {_format_time(at)}" for at, hosts in wrong[:1]]


def judge_databases(first, seen):
    """``seen``: the host of each system identifier. A start on an empty volume makes a new one."""
    if first not in seen:
        return ["the watch has not seen a database with the original data"]
    return [f"a database started on an empty volume on {host}" for one, host in seen.items() if one != first]


# Rehearsals


def judge_rehearsal_traffic(counts):
    """``counts``: the packets that the spare host has sent, by the counters of ``rehearsal.py``."""
    forbidden = {
        "writes": "requests that write to the bucket",
        "production": "packets to production's hosts",
        "outside": "packets to the ACME server or the webhook",
    }
    violations = [
        f"the rehearsal sent {counts[key]} {text}" for key, text in forbidden.items() if counts[key]
    ]
    return violations + ["the watch has not seen the rehearsal read the bucket"] * (not counts["reads"])


# Requests


def _needs_impaired_part(request, disturbance):
    is_away = request.host in disturbance.hosts and not disturbance.keeps_serving
    fails_writes = (
        disturbance.stops_database if disturbance.fails_writes is None else disturbance.fails_writes
    )
    return is_away or (request.row and fails_writes)


def _list_excused(failed, disturbance):
    """Return the requests from before a fault's detection, and those that need what has yet to recover."""
    during = [one for one in failed if disturbance.overlaps(one.start, one.end)]
    detected_at = max(disturbance.start, disturbance.injected_at) + DETECTION_S
    undetected = [one for one in during if not disturbance.is_planned and one.start <= detected_at]
    dependent = [one for one in during if _needs_impaired_part(one, disturbance)]
    first = min((one.start for one in dependent), default=NEVER)
    recovered_at = min(disturbance.repaired_at + RECOVERY_S, first + disturbance.max_outage_s)
    return undetected + [one for one in dependent if one.start <= recovered_at]


def format_request(one):
    return f"{_format_time(one.start)} {'write' if one.row else 'ping'} to {one.host}: {one.error}"


def judge_requests(requests, disturbances):
    failed = [one for one in requests if one.error]
    excused = {one for disturbance in disturbances for one in _list_excused(failed, disturbance)}
    failed = [one for one in failed if one not in excused]
    examples = map(format_request, failed[:5])
    return [f"{len(failed)} of {len(requests)} requests failed: {'; '.join(examples)}"] if failed else []


# Notifications and findings


def parse_message(at, kind, body, critical_codes):
    """Return the problems of a webhook's message, without their consequences.

    A message has only the severity of its first problem, so the others are judged by their codes.
    """
    if kind == "success":
        lines = re.findall(r"^- ([A-Z_]{5,}) (.*)", body, re.MULTILINE)
        return [Report(at, code, text, is_resolution=True) for code, text in lines]
    reports = []
    for paragraph in body.split("\n\n"):
        if found := re.match(r"([A-Z_]{5,}) (.*)", paragraph):
            is_critical = kind == "failure" and (not reports or found[1] in critical_codes)
            reports.append(Report(at, *found.groups(), is_critical, is_flapping="is flapping" in paragraph))
    return reports


def list_open_problems(reports):
    problems = {}
    for report in reports:
        if report.is_resolution:
            problems.pop((report.code, report.hosts), None)
        else:
            problems[report.code, report.hosts] = report
    return list(problems.values())


def judge_notification(reports, since, host, alert):
    """A fault that began at ``since`` has an open problem that names its host and its cause."""
    codes = alert.codes.split()
    found = [one for one in list_open_problems(reports) if one.code in codes and host in one.hosts]
    if not found:
        return [f"no notification has {' or '.join(codes)} for {host}"]
    # A problem that is still open from an earlier fault gets no second message.
    if not any(one.at < since or re.search(alert.words, one.text, re.IGNORECASE) for one in found):
        return [f"the notification does not match {alert.words!r}: {found[0].text}"]
    return []


def _is_explained(report, disturbance, delay):
    if report.code in _DAMAGE or not disturbance.overlaps(report.at - delay, report.at):
        return False
    is_database_short = report.code == "SERVICE_SHORT" and "service notes_db " in report.text
    if disturbance.stops_database and (report.code in _DATABASE_AWAY or is_database_short):
        return True
    if report.code == "NODE_DOWN" and not disturbance.can_be_down:
        return False
    return bool(report.hosts & set(disturbance.hosts) if report.hosts else not disturbance.is_planned)


def judge_critical_reports(reports, disturbances, delay=MESSAGE_DELAY_S):
    """Each names a host that was impaired up to ``delay`` earlier, or a consequence of that."""
    return [
        f"false critical finding at {_format_time(one.at)}: {one.code} {one.text}"
        for one in reports
        if one.is_critical and not any(_is_explained(one, d, delay) for d in disturbances)
    ]


def judge_resolutions(reports, now, last_fault):
    """In a healthy swarm, a problem is open only if its code or its message states that it stays longer."""

    def may_stay(one):
        if one.code in _ABOUT_THE_LAST_HOUR:
            return now < one.at + RECENT_S
        return one.is_flapping and now < max(one.at, last_fault) + FLAPPING_S

    return [f"unresolved: {one.code} {one.text}" for one in list_open_problems(reports) if not may_stay(one)]


# Resources


def judge_levels(first, now):
    """Both have the values of ``LEVELS`` by host."""
    violations = []
    for name, level in LEVELS.items():
        start = max(values[name] for values in first.values())
        limit = start * level.factor + level.slack
        violations += [
            f"{name} of {host} grew from {start} to {values[name]}, beyond {limit:g}"
            for host, values in now.items()
            if values[name] > limit
        ]
    return violations
