"""The rules for messages, on a timeline of findings."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.findings import FindingSet
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.notification_records import NotificationJournal, OutgoingMessage, Silence
from swarm_agent.diagnostics.notifications import outbox, rules, texts
from swarm_agent.status.findings import CODES, finding

DOWN = finding("NODE_DOWN", "w1", "node", "the node is down")
ENGINE = finding("ENGINE_AWAY", "w1", "engine", "the engine does not respond")
PATH = finding("PATH_BLOCKED", "", "path", "packets are dropped", hosts=("w1", "w2"))
SHORT = finding("SERVICE_SHORT", "", "service web", "service web has 0 of 1 tasks running", service="web")
CAUSED = replace(SHORT, caused_by=DOWN.key)


class Timeline:
    def __init__(self):
        self.journal, self.timers, self.now = NotificationJournal(), rules.Timers(), 1_800_000_000 * SECOND
        self.receivers, self.muted, self.silences = ["ops"], set(), []
        self.events = []

    def run(self, seconds, *findings, complete=True, unreported=(), **facts):
        """Deliver and return the messages for ops while these findings last."""
        sent = []
        for _ in range(seconds // 5):
            self.now += 5 * SECOND
            found = FindingSet(findings, complete, unreported)
            observed = rules.Observation(
                found, self.now, self.receivers, self.muted, self.silences, "Swarm", self.events, **facts
            )
            self.journal, self.timers = rules.evaluate(self.journal, self.timers, observed)
            while message := outbox.find_next(self.journal, "ops"):
                sent.append(message)
                self.journal = outbox.record_attempt(self.journal, "ops", message.number, "", self.now)
        return sent

    def list_words(self, seconds, *findings, **more):
        return [message.title.partition(":")[0] for message in self.run(seconds, *findings, **more)]

    def silence(self, seconds, node=""):
        self.silences.append(Silence(node=node, until=self.now + seconds * SECOND))


@pytest.fixture
def line():
    return Timeline()


def test_lost_host_is_reported_once_after_45_seconds_and_resolved_after_30(line):
    assert line.run(45, DOWN) == []
    (message,) = line.run(5, DOWN)
    assert (message.kind, message.title) == ("failure", "Critical: w1: the node is down")
    assert "Fix: start w1" in message.body
    assert "\nManual: swarmctl help NODE_DOWN" in message.body
    assert message.body.endswith("\n\nSwarm, 2027-01-15 08:00:50 UTC")
    assert line.run(7200, DOWN) + line.run(30) == []
    (message,) = line.run(5)
    assert (message.kind, message.title) == ("success", "Resolved: w1: the node is down")
    line.run(5)
    assert (line.journal.problems, line.journal.outbox) == ({}, ())


def test_other_problem_is_reported_after_30_seconds(line):
    assert line.run(30, SHORT) == []
    assert line.list_words(5, SHORT) == ["Warning"]


def test_service_that_fails_for_good_is_not_resolved(line):
    line.run(60, SHORT)
    failed = finding("SERVICE_FAILED", "", "service web", "no further attempt", service="web")
    assert "Resolved" not in line.list_words(600, failed)
    assert line.list_words(60) == ["Resolved"]


def test_problem_of_a_stopped_service_is_closed_instead_of_resolved(line):
    line.run(60, SHORT, ENGINE)
    resolved, closed = line.run(60, stopped={"web"})
    assert resolved.title == "Resolved: w1: the engine does not respond"
    assert (closed.kind, closed.title) == ("success", f"Closed: {SHORT.what}")
    assert closed.body.startswith("The service is stopped")
    assert line.list_words(60, SHORT) == ["Warning"]


@pytest.mark.parametrize(("has_backup", "seconds"), [(False, 330), (True, 30)])
def test_only_a_new_backup_target_gets_time_for_its_secrets(line, has_backup, seconds):
    failed = finding("STATE_BACKUP_FAILED", "", "state backup", "secret state not found")
    assert line.run(seconds, failed, has_state_backup=has_backup) == []
    assert line.list_words(5, failed, has_state_backup=has_backup) == ["Warning"]


def test_short_separate_problems_are_not_reported(line):
    for _ in range(20):
        assert line.run(25, SHORT) + line.run(35) == []


def test_intermittent_problem_is_one_problem(line):
    words = [word for _ in range(50) for word in line.list_words(15, SHORT) + line.list_words(10)]
    assert words == ["Warning"]


def test_info_is_not_reported(line):
    assert line.run(300, finding("RELEASES_DIFFER", "", "release", "versions differ")) == []


def test_consequences_are_listed_and_reported_only_if_they_outlast_the_cause(line):
    assert line.run(25, SHORT) == []
    (message,) = line.run(300, DOWN, CAUSED)
    assert "Consequences:\n- SERVICE_SHORT service web has 0 of 1 tasks running\n" in message.body
    assert line.run(30, SHORT) == []
    assert line.list_words(30, SHORT) == ["Resolved", "Warning"]


def test_command_in_a_consequence_is_not_cut(line):
    what = f"{'long ' * 40}swarmctl volume failover data --accept-loss 37s --force"
    (message,) = line.run(300, DOWN, replace(CAUSED, what=what))
    assert what in message.body


def test_warning_that_becomes_critical_is_reported_once_more(line):
    critical = replace(SHORT, severity="critical")
    words = [word for one in (SHORT, critical) * 3 for word in line.list_words(60, one)]
    assert words == ["Warning", "Critical"]


def test_unknown_is_not_resolved(line):
    line.run(60, PATH, ENGINE)
    line.timers = rules.Timers()  # an election
    assert line.run(600, complete=False) == []
    assert line.list_words(600, DOWN, unreported=("w1",)) == ["Critical"]
    (message,) = line.run(60)
    assert message.title.endswith("(and 2 more)")


def test_node_of_an_older_release_is_resolved_without_its_checks(line):
    line.run(60, DOWN)
    assert line.list_words(60, unreported=("w1",)) == ["Resolved"]


def test_mute_withholds_a_report_but_does_not_resolve_one(line):
    line.run(60, SHORT)
    line.muted = {SHORT.key, DOWN.key}
    assert line.run(600, SHORT, DOWN) == []
    line.muted = set()
    assert line.list_words(5, SHORT, DOWN) == ["Critical"]


@pytest.mark.parametrize(
    ("node", "one", "reported"),
    [
        ("w1", DOWN, False),
        ("w2", DOWN, True),
        ("", DOWN, False),
        ("w2", PATH, False),
        ("w3", PATH, True),
        ("w3", SHORT, False),
        ("w3", finding("OOM_KILLED", "", "service web", "killed", service="web"), True),
    ],
)
def test_silence_covers_what_its_node_can_cause_until_it_expires(line, node, one, reported):
    line.silence(305, node)
    assert len(line.run(300, one)) == reported
    assert len(line.run(5, one)) == (not reported)


def test_rules_name_only_known_codes():
    named = {*rules._MAINTENANCE_EFFECTS, *rules._SUCCESSORS, *rules._SUCCESSORS.values()}
    assert named - CODES.keys() == {rules.NO_LEADER}


def test_flapping_problem_stays_open_until_it_is_gone_for_half_an_hour(line):
    sent = [message for _ in range(100) for message in line.run(60, DOWN) + line.run(60)]
    assert [message.kind for message in sent] == ["failure", "success"] * 3 + ["failure"]
    assert ["flapping" in message.body for message in sent] == [False] * 6 + [True]
    assert line.run(1740) == []
    assert line.list_words(10) == ["Resolved"]


@pytest.mark.parametrize("seed", range(5))
def test_any_timeline_alternates_and_is_bounded(line, seed):
    rng, kinds, times = random.Random(seed), [], []
    for _ in range(150):
        if rng.random() < 0.2:
            line.timers = rules.Timers()
        for message in line.run(rng.choice((5, 40, 90, 400)), *[DOWN][: rng.randrange(2)]):
            kinds.append(message.kind)
            times.append(line.now)
    kinds += [message.kind for message in line.run(1900)]
    assert kinds == ["failure", "success"] * max(1, len(kinds) // 2)
    assert all(later - first > 3000 * SECOND for first, later in zip(times, times[9:], strict=False))


def test_new_receiver_gets_the_open_problems(line):
    line.run(60, DOWN)
    line.receivers.append("chat")
    assert line.run(5, DOWN) == []
    assert [one.title for one in outbox.list_pending(line.journal, "chat")] == ["Open: w1: the node is down"]


def build_many(count):
    return [replace(SHORT, key=f"{n}", what=f"service s{n}: {'cause ' * 30}") for n in range(count)]


def test_problems_that_are_due_together_keep_their_causes(line):
    many = build_many(50)
    for sent in (line.run(60, *many), line.run(60)):
        assert 1 < len(sent) <= texts.MAX_PAGES
        assert all(f"SERVICE_SHORT {one.what.strip()}" in "".join(m.body for m in sent) for one in many)


def test_messages_and_the_journal_are_bounded(line):
    many = build_many(rules.MAX_PROBLEMS + 1)
    sent = line.run(35, *many)
    assert len(sent) == texts.MAX_PAGES
    assert "more: see swarmctl doctor" in sent[-1].body
    assert all(len(one.body) < 3800 and len(one.title) <= texts.MAX_TITLE for one in sent)
    assert len(line.journal.problems) == rules.MAX_PROBLEMS
    assert line.list_words(35, *many[1:]) == ["Resolved", "Warning"]


def test_full_outbox_drops_the_oldest_and_says_so_once():
    journal = outbox.add_receiver(NotificationJournal(), "ops")
    for number in range(outbox.MAX_MESSAGES + 2):
        journal = outbox.append(journal, OutgoingMessage(kind="info", title=f"{number}", body=""))
    first = outbox.find_next(journal, "ops")
    assert (first.title, "dropped" in first.body) == ("2", True)
    second = outbox.find_next(outbox.record_attempt(journal, "ops", first.number, "", 0), "ops")
    assert (second.title, second.body) == ("3", "")


def test_foreign_text_adds_no_line(line):
    (message,) = line.run(35, replace(SHORT, what="a\r\nBcc: b\x1b[2J\u2028c\u202e\ud800" + "d" * 10**6))
    assert message.title.startswith("Warning: a Bcc: b [2J c ddd")
    assert message.title.isprintable()
    assert len(message.body.splitlines()) == 6
    assert len(message.body.encode()) < 1000
