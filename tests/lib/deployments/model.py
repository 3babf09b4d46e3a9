"""Plays a story in one way, and checks each step against what the manual promises.

The model knows what the user has declared, and which of those states have worked. It uses no code of the
product, and names each exception to a promise where it checks that promise.
"""

from __future__ import annotations

import copy
import re
from collections import Counter
from collections.abc import Set as AbstractSet
from itertools import combinations, product
from typing import Any, NamedTuple

from tests.lib.deployments.clients import ListedServices, ListedStack, Result, Swarmctl
from tests.lib.deployments.stories import (
    EXITS,
    GLOBAL,
    JOB,
    STORE_IMAGES,
    WORKER,
    Edit,
    Project,
    Service,
    Services,
)
from tests.lib.deployments.swarm import DATA, PREFIX, Json, Process, hide_unseen, read_spec

KEPT_DEPLOYMENTS = 6
MAX_UNDONE = 5  # a service that has long been broken takes the others no further back
NODE_CHANGE_S = 20  # until the tasks of a lost node run steadily elsewhere
SETTLE_S = 20  # for what no client waits for
JOB_STAYS = f"job {PREFIX}{JOB} is not changed, because it is still running"  # a new one, in its first run
RAN_ON_DATA = re.compile(rf"not rolled back, because a new image of {PREFIX}(\S+) may have run on its data")
FOLLOWER = re.compile(rf"service {PREFIX}(\S+) is not in the files, but it also gets")


class BrokenPromise(AssertionError):
    """``rule`` names the promise, and stays the same while a story is minimised."""

    def __init__(self, rule: str, details: str) -> None:
        super().__init__(f"{rule}: {details}")
        self.rule = rule


def require(is_kept: object, rule: str, details: object) -> None:
    if not is_kept:
        raise BrokenPromise(rule, str(details))


def without_job(services: Services) -> Services:
    return {name: one for name, one in services.items() if name != JOB}


def is_release(process: Process, name: str, service: Service) -> bool:
    return (process.service, process.image, process.release) == (name, service.image, service.release)


class Deployment(NamedTuple):
    services: Services
    is_ok: bool  # as the client reported
    has_run: bool  # all its services, including those that it did not change
    is_rollback: bool = False
    idle: AbstractSet[str] = frozenset()  # the services that gave no evidence then


class Step(NamedTuple):
    """The state after an edit, which all ways must share. ``exception``: why this way may differ."""

    edit: Edit
    is_ok: bool
    services: Services
    specs: dict[str, Json]
    text: str
    exception: str


class Model:
    def __init__(self, client: Swarmctl) -> None:
        self.client, self.swarm, self.story = client, client.swarm, client.swarm.story
        self.project = Project()
        self.live: Services = {}  # what the swarm should have, with leftovers and changes by hand
        self.token = "first"
        self.password = ""  # the newest content of the stack's secret
        self.history: dict[int, Deployment] = {}
        self.worked: list[Services] = []  # each state in which all services ran
        self.releases: set[tuple[str, Service]] = set()  # each service that ran
        self.stopped: set[str] = set()
        self.worker_has_run = False
        self.global_has_run = False
        self.has_vanished = False
        self.evidence: set[Process] = set()
        self.sharers: set[tuple[str, frozenset[str]]] = set()  # the writers that the user has asked for
        self.mounted: set[str] = set()
        self.spread: set[str] = set()  # as in Docker, separate services may each create their own copy
        self.most_replicas: Counter[str] = Counter()
        self.exception = ""
        self.steps: list[Step] = []

    def play(self) -> None:
        self.set_token(self.token)
        for edit in self.story.edits:
            if self.project.apply(edit) or not (
                self.live or (edit.verb == "deploy" and self.project.services)
            ):
                continue
            self.note_what_works()
            before = self.live
            result = self.execute(edit)
            specs = {name: one["Spec"] for name, one in self.swarm.inspect_services().items()}
            self.steps.append(Step(edit, result.is_ok, self.live, specs, result.text, self.exception))
            self.stopped &= self.live.keys()
            self.check_volumes(before)
            self.check_findings()

    def execute(self, edit: Edit) -> Result:
        return getattr(self, edit.verb.replace("-", "_"))(*edit.arguments) or Result(True, "")

    def note_what_works(self) -> None:
        """A release without tasks has not failed. ``is_proven`` distinguishes it from one that has run."""
        failing = self.list_failing(self.live) - {JOB}
        failing |= {name for name in self.stopped if self.live[name].is_broken}
        self.releases |= {(name, one) for name, one in self.live.items() if name not in failing}
        if not failing:
            self.worked.append(without_job(self.live))

    # Observations

    def count_tasks(self, name: str, service: Service) -> int:
        """Return how many should keep running."""
        if name in self.stopped or name == JOB or service.image == EXITS:
            return 0
        return self.swarm.count_nodes(service.place) if name == GLOBAL else service.replicas

    def list_processes(self, services: Services) -> Counter[Process]:
        return Counter(
            {
                Process(name, one.image, one.release, one.volume, one.password, self.token * one.has_token): n
                for name, one in services.items()
                if (n := self.count_tasks(name, one))
            }
        )

    def count_completions(self, name: str, service: Service) -> int:
        return sum(count for one, count in self.swarm.completed.items() if is_release(one, name, service))

    def list_failing(self, services: Services) -> set[str]:
        """Return the services whose healthy or completed containers are not exactly the declared ones."""
        wanted, found = self.list_processes(services), self.swarm.count_healthy()
        failing = {one.service for one in (wanted - found) + (found - wanted)}
        for name, one in services.items():
            is_unfinished = (name == JOB or one.image == EXITS) and not self.count_completions(name, one)
            is_unplaced = name == WORKER and one.place == "nowhere"  # its old task may look like a new one
            if (is_unfinished or is_unplaced) and one.replicas and name not in self.stopped:
                failing.add(name)
        return failing

    def is_proven(self, name: str, service: Service) -> bool:
        """Return whether the engines have shown anything that may count as evidence for a release."""
        self.evidence.update(self.swarm.list_started())
        self.evidence.update(
            one for one in self.swarm.completed if one.service == JOB or not self.worker_has_run
        )
        has_run = service.place != "nowhere" and any(is_release(one, name, service) for one in self.evidence)
        return has_run or not service.replicas

    def list_idle(self) -> set[str]:
        """Return the services that give no evidence now, although they may need some."""
        is_seed = all(one.service != WORKER for one in self.swarm.list_started())
        return self.stopped | {
            name
            for name, one in without_job(self.live).items()
            if one.replicas and not self.count_tasks(name, one) and not (name == WORKER and is_seed)
        }

    def list_never_placed(self) -> set[str]:
        """Return the global service if no node has matched any of its releases. It spoils no deployment."""
        states = (self.live, *(one.services for one in self.history.values()))
        is_unplaced = all(one[GLOBAL].place == "nowhere" for one in states if GLOBAL in one)
        return {GLOBAL} - self.stopped if is_unplaced else set()

    def has_no_fallback(self, name: str, number: int) -> bool:
        """Return whether a service gave no evidence in a deployment, and no earlier good one has run it."""
        if name not in self.history[number].idle:
            return False
        good = self.list_good()
        for earlier in sorted((n for n in self.history if n < number), reverse=True):
            if name not in self.history[earlier].services:
                break
            if earlier in good and name not in self.history[earlier].idle:
                return False
        return True

    def settle(self, names: AbstractSet[str]) -> set[str]:
        """Wait until these services run as declared, or have stopped. Return those that still fail."""
        for _ in range(SETTLE_S * 2):
            if not (failing := self.list_failing(self.live) & names):
                break
            self.swarm.sleep(0.5)
        return failing

    def read_specs(self) -> Services:
        return {name: read_spec(one["Spec"]) for name, one in self.swarm.inspect_services().items()}

    def has_specs(self, services: Services) -> bool:
        return self.read_specs() == {name: hide_unseen(one) for name, one in services.items()}

    def read_state(self) -> tuple[int, dict[str, Json]]:
        number = self.swarm.read_deployment()
        return number, {name: one["Spec"] for name, one in self.swarm.inspect_services().items()}

    def describe(self, result: Result) -> str:
        running = [" ".join(map(str, filter(None, one))) for one in self.swarm.list_healthy().values()]
        return f"\n  expected: {self.live}\n  specs: {self.read_specs()}\n  running: {running}\n{result.text}"

    # Deployments

    def deploy(self, *options: str) -> Result:
        files, before = self.project.services, self.live
        is_guarded = "rollback-on-failure" in options and self.client.is_stack
        named = (one.removeprefix("only=") for one in options if self.client.is_stack)
        only = next((name for name in named if name in files), "")
        flags = {"prune": "prune" in options, "is_guarded": is_guarded, "only": only}
        declared = {only: files[only]} if only else files
        wanted = before | declared if only else self.predict(declared, prune=flags["prune"])
        abandoned = self.list_abandoned(declared)
        self.client.write_files(files)
        stopped, self.stopped = self.stopped, self.stopped - declared.keys()
        completed, started = self.swarm.completed.copy(), self.swarm.images.copy()
        state, healthy, failing = self.read_state(), self.swarm.list_healthy(), self.list_failing(before)
        retried = failing | self.swarm.list_paused() | stopped
        is_rolling_back = any(
            one.get("UpdateStatus", {}).get("State") == "rollback_started"
            for one in self.swarm.inspect_services().values()
        )
        stopping = self.swarm.list_stopping() if is_rolling_back else set()  # by the failed deployment
        plan = self.client.deploy(**flags, is_plan=True)
        require(self.read_state() == state, "a plan changes nothing", plan.text)
        result = self.deploy_during(options, flags)
        if not plan.is_ok:
            self.stopped = stopped
            require(not result.is_ok and self.read_state() == state, "a plan predicts a refusal", plan.text)
            require(
                abandoned or self.has_conflict(declared, wanted), "a valid file is a valid update", plan.text
            )
            return result
        require(abandoned.isdisjoint(self.swarm.stores), "a rename leaves no data behind", result.text)
        labels = {name: spec["Labels"].get("com.docker.stack.image") for name, spec in state[1].items()}
        relabelled = {name for name, one in files.items() if labels.get(name) not in (None, one.image)}
        followers = {("update", name) for name in FOLLOWER.findall(plan.text)}
        named_plan = plan._replace(changes=plan.changes | followers)
        self.check_plan(named_plan, before, wanted, retried | (relabelled & declared.keys()))
        if plan.held is not None:
            rest = plan._replace(changes=plan.held, text=f"held back: {sorted(plan.held)}\n{plan.text}")
            self.check_plan(rest, wanted, files, relabelled - {only})
        self.allow_writers(wanted)
        self.live, self.password = wanted, max(one.password for one in declared.values()) or self.password
        is_stranded = is_guarded and self.is_stranded(before, wanted)
        if result.is_ok:
            was_running = any(one.service == GLOBAL for one in healthy.values())
            require(not (is_stranded and was_running), "a guarded release keeps a node", result.text)
            unchanged = {name for name in failing if before.get(name) == wanted.get(name)}
            self.check_success(result, declared.keys(), unchanged)
        else:
            has_cause = (
                "outage" in options or is_stranded or any(map(self.is_broken, declared if only else wanted))
            )
            require(has_cause, "a good release succeeds", self.describe(result))
        if not result.is_ok and is_guarded and state[0] and not self.keeps_new_image(result):
            self.check_undone(result, before, failing, only)
            self.check_data_rule(result, wanted, started)
        else:
            self.check_applied(result, before)
        unchanged = {name for name in before.keys() - failing if before[name] == wanted.get(name)}
        unchanged -= {GLOBAL, WORKER} if "lose" in options else set()
        # An automatic rollback also undoes what was deployed after an unproven release.
        unchanged = {name for name in unchanged if self.live.get(name) == before[name]}
        healthy = {id_: one for id_, one in healthy.items() if id_ not in stopping}
        self.check_kept(healthy, unchanged, "an unchanged service keeps its tasks", result)
        if JOB in unchanged:
            self.check_job_rests(completed, result)
        self.record(state[0], result, wanted)
        self.check_results(result, {name for name, one in wanted.items() if before.get(name) != one})
        return result

    def deploy_during(self, events: tuple[str, ...], flags: dict[str, Any]) -> Result:
        if "lose" in events:
            self.client.meanwhile = lambda: self.swarm.set_node("lost")
        elif "elect" in events:
            self.client.meanwhile = self.swarm.change_leader
        if "outage" in events:  # it spares all that an automatic rollback may restore
            earlier = (self.live, *(one.services for one in self.history.values() if one.is_ok))
            self.swarm.spared = {process for one in earlier for process in self.list_processes(one)}
        result = self.client.deploy(**flags)
        self.client.meanwhile = self.swarm.spared = None
        if "lose" in events:  # a client may end before the managers can notice the loss
            self.swarm.set_node("lost")
            self.swarm.sleep(NODE_CHANGE_S)
        elif "outage" in events:
            self.swarm.sleep(1)  # until its last victim has crashed
        return result

    def is_broken(self, name: str) -> bool:
        one = self.live[name]
        return one.is_broken or (name == WORKER and one.place == "nowhere" and one.replicas > 0)

    def is_stranded(self, before: Services, after: Services) -> bool:
        """Return whether the global service gets a constraint that matches no node, not even a lost one."""
        if GLOBAL not in before or before[GLOBAL].place == (place := after[GLOBAL].place):
            return False
        return place == "nowhere" or (place == "worker" and not self.story.workers)

    def check_job_rests(self, completed: Counter[Process], result: Result) -> None:
        again = [one for one in self.swarm.completed - completed if one.service == JOB and one in completed]
        require(not again, "a completed job does not run again", result.text)

    def check_results(self, result: Result, changed: AbstractSet[str] = frozenset()) -> None:
        """Compare the stored results with the engines, and with the client's report on its changes."""
        latest = self.swarm.read_latest() if self.client.is_stack else {}
        for stored in latest.get("Results", ()):
            name, state = stored["Service"].removeprefix(PREFIX), stored["State"]
            service, details = (
                self.history[latest["Number"]].services[name],
                f"{stored}{self.describe(result)}",
            )
            is_proven = self.is_proven(name, service)
            require(is_proven or state != "succeeded", "a good release has evidence", details)
            require(state != "pending" or name not in self.stopped, "a stopped release has a result", details)
            if result.is_ok and name in changed and stored["Deployment"] == latest["Number"]:
                is_named = f"{PREFIX}{name} is unproven" in result.text
                require(is_proven or is_named, "the output names an unproven release", details)
                is_unproven = state == "unproven" and name in self.list_idle()
                require(state == "succeeded" or is_unproven, "the history has the client's result", details)
                self.worker_has_run |= name == WORKER and self.count_tasks(name, service) > 0

    def predict(self, declared: Services, *, prune: bool) -> Services:
        """Return the services after a deployment. A stack's new password also reaches the undeclared ones."""
        left = {name: one for name, one in self.live.items() if name not in declared and not prune}
        password = max(one.password for one in declared.values())
        if self.client.is_stack and password not in ("", self.password):
            left = {name: one._replace(password=one.password and password) for name, one in left.items()}
        return left | declared

    def list_abandoned(self, declared: Services) -> set[str]:
        """Return the dropped services with an image's volume, if a new one would start without its data."""
        needs_one = any(one.image in STORE_IMAGES for name, one in declared.items() if name not in self.live)
        dropped = self.live.keys() - self.project.services.keys()
        return set(filter(self.swarm.has_named_store, dropped if needs_one else ()))

    def has_conflict(self, declared: Services, wanted: Services) -> bool:
        """Return whether a service needs what another one keeps."""
        for one, other in combinations(wanted.values(), 2):
            if (one.port and one.port == other.port) or (one.host and one.host == other.host):
                return True
        if not self.client.is_stack and self.has_exchange(wanted):
            self.exception = "separate services exchange ports or routes only in two runs"
            return True
        files = self.project.services
        for (name, new), held in product(declared.items(), (files.keys() & self.live) - declared.keys()):
            is_intended = new.volume in (files[held].volume, self.live.get(name, Service()).volume)
            if new.volume and new.volume == self.live[held].volume and not is_intended:
                return True  # a service that is held back has not yet given up its volume
        added = [one for name, one in declared.items() if name not in self.live]
        left = [one for name, one in wanted.items() if name not in files and one.volume]
        writers = [(old, new) for old, new in product(left, added) if old.volume == new.volume]
        if any(old.image.partition(":")[0] == new.image.partition(":")[0] for old, new in writers):
            return True  # a renamed service would write beside its predecessor
        if writers and isinstance(self.client, ListedStack | ListedServices):
            self.exception = "the lists refuse any new writer beside a dropped service"
            return True
        return False

    def has_exchange(self, wanted: Services) -> bool:
        """Return whether some services each need the port or route of another one of them."""
        needs = {
            (name, other)
            for (name, new), (other, old) in product(wanted.items(), self.live.items())
            if name != other and ((new.port and new.port == old.port) or (new.host and new.host == old.host))
        }
        while free := {pair for pair in needs if all(pair[1] != name for name, _ in needs)}:
            needs -= free
        return bool(needs)

    def check_success(self, result: Result, names: AbstractSet[str], failing_before: set[str]) -> None:
        """A failing service that the deployment does not change is only a warning."""
        warnings = "\n".join(re.findall(r"(?m)^warning: .*", result.text))
        excused = {name for name in failing_before if PREFIX + name in warnings}
        self.check_running(names - excused, "success means that the services run", result)

    def check_running(self, names: AbstractSet[str], rule: str, result: Result) -> None:
        """The declared tasks run as soon as the client ends. Former ones may still be stopping."""
        missing = self.list_processes(self.live) - self.swarm.count_healthy()
        require(names.isdisjoint(one.service for one in missing), rule, self.describe(result))
        require(not self.settle(names), rule, self.describe(result))

    def check_kept(self, healthy: dict[str, Process], names: set[str], rule: str, result: Result) -> None:
        kept = {id_ for id_, one in healthy.items() if one.service in names}
        require(kept <= self.swarm.list_healthy().keys(), rule, self.describe(result))

    def check_applied(self, result: Result, before: Services) -> None:
        if not self.client.is_stack and not result.is_ok:  # the list prunes once all declared services run
            self.live = {name: before[name] for name in before.keys() & self.read_specs().keys()} | self.live
        require(self.has_specs(self.live), "a deployment stores what was declared", self.describe(result))
        removed = before.keys() - self.live.keys()
        require(not self.settle(removed), "a pruned service stops", self.describe(result))

    def check_plan(self, plan: Result, before: Services, after: Services, retried: set[str]) -> None:
        """It may also name a service that is retried, or that only states the image or order that it has."""
        both = before.keys() & after.keys()
        changed = {name for name in both if before[name] != after[name]}
        reordered = {
            name for name in changed if before[name]._replace(order=after[name].order) == after[name]
        }
        needed = {("create", name) for name in after.keys() - both}
        needed |= {("remove", name) for name in before.keys() - both}
        needed |= {("update", name) for name in changed - reordered}
        is_right = needed <= plan.changes <= needed | {("update", name) for name in reordered | retried}
        require(is_right, "the plan names the services that change", f"{sorted(needed)}\n{plan.text}")

    def keeps_new_image(self, result: Result) -> bool:
        """Return whether the swarm has refused a rollback, because a new image has run on data."""
        if (kept := RAN_ON_DATA.search(result.text)) is None:
            return False
        name = kept[1]
        states = (*(it.services for it in self.history.values()), *(it.services for it in self.steps))
        earlier = [state[name] for state in states if name in state]
        one = self.live.get(name) or earlier[-1]
        renamed = (it for state in states for other, it in state.items() if other not in self.live)
        earlier += [it for it in renamed if it.volume == one.volume]
        is_new = any(it.image != one.image for it in earlier)
        # The image of a failed release counts too, and without tasks nothing shows what has run.
        images = {it.image for it in (one, *earlier) if self.swarm.images[name, it.image]}
        has_run = one.image in images or len(images) > 1 or name not in self.live or not one.replicas
        has_data = any(it.volume or it.image in STORE_IMAGES for it in (one, *earlier))  # the latter is kept
        rule = "only a new image on data prevents a rollback"
        require(is_new and has_data and has_run, rule, self.describe(result))
        if not one.is_broken:
            self.exception = "another service may fail just before or after a new image has started"
        return True

    def check_data_rule(self, result: Result, wanted: Services, started: Counter[tuple[str, str]]) -> None:
        """``started``: what had run before the deployment."""
        for name in wanted.keys() & self.live.keys() - {JOB}:
            new, old = wanted[name], self.live[name]
            if new.image != old.image and new.volume and new.volume == old.volume:
                ran = self.swarm.images - started
                rule = "no automatic rollback follows a new image on data"
                require((name, new.image) not in ran, rule, self.describe(result))
                self.exception = "another service may fail just before or after a new image has started"

    def check_undone(self, result: Result, before: Services, failing: set[str], only: str) -> None:
        """The services return to their state just before, unless some were failing in that.

        Then they may return to the last good deployment, or one by one to the release that still served.
        A partial deployment returns only its own service.
        """
        rule, wanted, specs = "a failed deployment is undone", self.live, self.read_specs()
        good = self.find_recent_good(self.list_good())
        deployed = self.history[max(self.history)].services
        choices = [
            before,
            *([self.history[good].services] if good and (failing or before != deployed) else []),
        ]
        if any(one.idle - self.list_never_placed() for number, one in self.history.items() if number > good):
            # Evidence from another time may have proven these, or their unproven release may stay.
            choices += [one.services for number, one in self.history.items() if number >= good and one.is_ok]
        choices = [self.keep_finished(one, wanted) for one in choices]
        if only:
            held = {name: one for name, one in before.items() if name != only}
            choices = [held | ({only: one[only]} if only in one else {}) for one in choices]
        if JOB_STAYS in self.swarm.read_latest()["Message"]:
            choices = [one | {JOB: wanted[JOB]} for one in choices]
            self.exception = "another service may fail just before or after the new job has ended"
        self.live = {}
        for name in specs:
            earlier = [one.services for one in reversed(self.history.values()) if name in failing]
            earlier = earlier if only in ("", name) else []
            fitting = [
                one[name]
                for one in choices + earlier
                if name in one and hide_unseen(one[name]) == specs[name]
            ]
            require(fitting, rule, self.describe(result))
            self.live[name] = min(fitting, key=lambda one: self.lacks_tasks(name, one))
        require(any(one.keys() == specs.keys() for one in choices), rule, self.describe(result))
        finished = self.list_finished(wanted)
        restored = {name for name, one in self.live.items() if one != before.get(name)}
        self.check_running((before.keys() | wanted.keys()) - (failing - restored) - finished, rule, result)
        again = {
            n
            for n, one in self.live.items()
            if (one.is_broken or not self.is_proven(n, one)) and one == deployed.get(n) != wanted.get(n)
            if not self.has_no_fallback(n, max(self.history))
        }
        require(
            not (good and again), "an automatic rollback brings back no bad release", self.describe(result)
        )

    def lacks_tasks(self, name: str, service: Service) -> bool:
        return name in self.list_failing({name: service})

    def record(self, previous: int, result: Result, wanted: Services, *, is_rollback: bool = False) -> None:
        """Note the entries that the history has gained. An automatic rollback is the second of two."""
        latest, idle = self.swarm.read_deployment(), self.list_idle()
        is_undone = latest > previous + 1
        if is_undone:
            self.history[latest - 1] = Deployment(wanted, is_ok=False, has_run=False)
        runs = not (idle - self.list_never_placed() or self.list_failing(self.live) - {JOB})
        if latest > previous:
            is_ok = result.is_ok or is_undone
            self.history[latest] = Deployment(self.live, is_ok, runs, is_rollback or is_undone, idle)

    # Rollbacks

    def list_finished(self, present: Services) -> set[str]:
        """Return what a rollback has left alone: the job, and a seed that has completed."""
        seed = present.get(WORKER)
        is_seed = seed and seed.image == EXITS and not self.worker_has_run
        return {JOB, WORKER} if is_seed and self.read_specs().get(WORKER) == seed else {JOB}

    def keep_finished(self, target: Services, present: Services) -> Services:
        """A job that an earlier rollback has removed is not created again."""
        kept = self.list_finished(present)
        names = [name for name in target if name in present or name not in kept]
        return {name: present[name] if name in kept else target[name] for name in names}

    def list_good(self) -> list[int]:
        """Return the deployments that worked and must still be kept, the latest first."""
        good = [number for number, one in reversed(self.history.items()) if one.is_ok and one.has_run]
        return [n for n in good if n == good[0] or n > max(self.history) - KEPT_DEPLOYMENTS]

    def list_earlier_good(self) -> list[int]:
        return [number for number in self.list_good() if number != max(self.history)]

    def find_recent_good(self, good: list[int]) -> int:
        """Return the last good deployment, or 0 if returning to it would undo too many successful ones."""
        last = max(good, default=0)
        return last if sum(one.is_ok for n, one in self.history.items() if n > last) <= MAX_UNDONE else 0

    def rollback(self) -> Result | None:
        return self.roll_back(0) if self.client.is_stack else None

    def rollback_to(self, age: int) -> Result | None:
        good = self.list_earlier_good() if self.client.is_stack else []
        return self.roll_back(good[min(age, len(good)) - 1]) if good else None

    def roll_back(self, number: int) -> Result:
        state, good = self.read_state(), self.list_earlier_good()
        failing = self.list_failing(self.live)
        completed = self.swarm.completed.copy()
        may_be_first_run = JOB in self.live and not self.swarm.has_exited(JOB)
        result = self.client.roll_back(number)
        chosen = re.search(r"rollback of stack \w+ to deployment (\d+)", result.text)
        if not result.is_ok and not chosen and self.read_state() == state:
            # A second rollback would undo the first, and asks for a number if that failed.
            must_choose = not number and self.history[state[0]].is_rollback and state[0] - 1 not in good
            # The lists prune a stack's former secret once only a rollback with a number could need it.
            prunes_secrets = isinstance(self.client, ListedStack) and self.story.prunes_all_lists
            if prunes_secrets and number in good[1:] and "secret not found" in result.text:
                self.exception = "the lists have pruned a secret of an older deployment"
                return result
            details = f"deployments {good} worked\n{result.text}"
            require(not good or must_choose, "the last good deployment can be restored", details)
            return result
        target = number or int(chosen[1])
        before, self.live = self.live, self.keep_finished(self.history[target].services, self.live)
        if may_be_first_run and JOB_STAYS in result.text:
            self.live[JOB] = before[JOB]
            self.exception = "a client that reports a failure sooner can find the new job still running"
        details, staying = f"to deployment {target}{self.describe(result)}", set()
        services = without_job(self.history[target].services)
        if not (number or self.find_recent_good(good)):  # it may then leave a failing service as it is
            staying = {name for name, one in services.items() if one == before.get(name)} & failing
            has_worked = all(item in self.releases for item in services.items() if item[0] not in staying)
            require(has_worked, "a rollback brings back no failed release", details)
        else:
            require(services in self.worked, "a rollback chooses a state that once worked", details)
            is_latest = number or target >= good[0] or services == without_job(self.history[good[0]].services)
            require(is_latest, "a rollback skips no good deployment", details)
            last = self.history[state[0]]  # a second rollback undoes the first
            is_proven = all(
                self.is_proven(name, one) or self.has_no_fallback(name, target)
                for name, one in services.items() - last.services.items()
            )
            require(is_proven or last.is_rollback, "a rollback prefers no unproven release", details)
        staying |= {name for name, one in services.items() if one != self.live[name]} & failing  # a seed
        # An unproven release that it may choose can turn out to be broken.
        staying |= {
            n for n, one in without_job(self.live).items() if self.is_broken(n) and (n, one) in self.releases
        }
        require(self.has_specs(self.live), "a rollback restores its target exactly", details)
        require(result.is_ok or staying, "a rollback succeeds", details)
        self.check_running(
            (self.live.keys() | before.keys()) - staying - {JOB}, "a rollback's services run", result
        )
        self.record(state[0], result, self.live, is_rollback=True)
        self.check_job_rests(completed, result)
        self.check_results(result)
        return result

    # Changes outside deployments

    def set_token(self, text: str) -> Result:
        result = self.client.set_token(text)
        require(result.is_ok, "a secret can be rotated", result.text)
        self.token = text
        return result

    def rotate(self, text: str) -> Result:
        running = self.live.keys() - self.list_failing(self.live)
        result = self.set_token(text)
        if any(one.has_token and not self.count_tasks(name, one) for name, one in self.live.items()):
            self.swarm.sleep(1)  # no task shows when the rotation has reached such a service
        require(not self.settle(running), "a rotation reaches the tasks", self.describe(result))
        return result

    def elect(self) -> None:
        healthy = self.swarm.list_healthy()
        running = self.live.keys() - self.list_failing(self.live)
        self.swarm.change_leader()
        self.swarm.sleep(5)
        self.check_kept(healthy, running, "a change of leader stops no task", Result(True, ""))

    def docker_update(self, name: str, field: str, value: Any) -> Result | None:
        if name not in self.live or (service := self.live[name].change(field, value)) == self.live[name]:
            return None
        found = self.swarm.inspect_services()[name]
        spec = copy.deepcopy(found["Spec"])
        container = spec["TaskTemplate"]["ContainerSpec"]
        mounts = [one for one in container.get("Mounts") or () if one["Target"] != DATA]
        if field == "volume":
            container["Mounts"] = [*mounts, {"Type": "volume", "Source": PREFIX + value, "Target": DATA}]
        container |= {"Image": service.image, "Env": [f"RELEASE={service.release}"]}
        spec["Mode"] = {"Replicated": {"Replicas": service.replicas}}
        target = f"/services/{found['ID']}/update?version={found['Version']['Index']}"
        result = Result(True, "\n".join(self.swarm.call("POST", target, spec)["Warnings"] or ()))
        self.live = self.live | {name: service}
        self.stopped.discard(name)
        self.allow_writers(self.live)
        if service.is_broken:
            self.swarm.sleep(10)
        else:
            require(not self.settle({name}), "an update by hand reaches the tasks", self.describe(result))
        return result

    # Findings

    def check_findings(self) -> None:
        """The global service has a finding exactly while it lacks the nodes that match it."""
        service, had_vanished = self.live.get(GLOBAL), self.has_vanished
        runs = any(one.service == GLOBAL for one in self.swarm.list_healthy().values())
        self.global_has_run = service is not None and (self.global_has_run or runs)
        lacks_node = service is not None and service.place == "worker" and self.swarm.node_state != "active"
        self.has_vanished = self.global_has_run and lacks_node and GLOBAL not in self.stopped
        if self.has_vanished or had_vanished:
            self.swarm.sleep(3)  # a failed deployment does not wait for its tasks to stop
            report = self.client.run_command("doctor", "--json")[1]
            is_reported = "SERVICE_NO_NODE" in report
            require(is_reported == self.has_vanished, "a vanished global service has a finding", report)

    # Volumes

    def allow_writers(self, services: Services) -> None:
        self.most_replicas |= Counter({name: one.replicas for name, one in services.items()})
        for (name, one), (other_name, other) in combinations(services.items(), 2):
            if one.volume and one.volume == other.volume:
                self.sharers.add((PREFIX + one.volume, frozenset((name, other_name))))
                if not (self.client.is_stack or self.story.is_recommended or one.volume in self.mounted):
                    self.spread.add(PREFIX + one.volume)
        self.mounted.update(one.volume for one in services.values() if one.replicas)

    def check_volumes(self, before: Services) -> None:
        swarm = self.swarm
        states = (before, self.project.services, self.live)
        for overlap in swarm.overlaps:
            if overlap.earlier == overlap.later:
                is_asked = any(one.get(overlap.later, Service()).order == "start-first" for one in states)
            else:
                is_asked = (overlap.volume, frozenset((overlap.earlier, overlap.later))) in self.sharers
            require(is_asked, "a volume gets no writer that the user did not ask for", overlap)
        swarm.overlaps.clear()
        lost = swarm.written - swarm.list_volumes()
        require(not lost, "no volume is deleted", lost)
        copies = Counter(name for _, name in swarm.written if name not in self.spread)
        require(max(copies.values(), default=1) == 1, "no task starts on an empty copy", swarm.written)
        require(not swarm.unkept, "an image's volume is kept", swarm.unkept)
        for name, volumes in swarm.stores.items():
            require(len(volumes) <= self.most_replicas[name], "a replica returns to its volume", volumes)
