"""Changes the declaration of the database, and compares what its containers then mount with rule 3."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from functools import partial

from tests.lib.data_judge import rules
from tests.lib.data_judge.clients import LEAVE_DATA, SiteClient
from tests.lib.data_judge.database import FIRST_START_S, Database, is_path
from tests.lib.data_judge.disturbances import disturb
from tests.lib.data_judge.operator import ROUNDS
from tests.lib.data_judge.promises import Promises
from tests.lib.data_judge.stories import Event
from tests.lib.deployments.clients import Result
from tests.lib.fake_engine import Container

UPDATE_S = FIRST_START_S + 20
COPY_S = 2
_CONFIRMATION = re.compile(rf'{LEAVE_DATA}(?:=|: ")([\w/,-]+)')
_COPY = re.compile(r"`((?:docker run|sudo sh) [^`]*)` on (\w+)")


class Editor:
    """Plays one event. ``running``: the declaration whose tasks the user expects to run."""

    def __init__(self, promises: Promises) -> None:
        self.promises, self.site, self.ledger = promises, promises.site, promises.ledger
        self.layout, self.client = self.site.layout, SiteClient(self.site, self.site.story.client)
        self.running = self.layout.database

    def edit(self, event: Event) -> None:
        old, deployment = self.running, self.client.find_deployment()
        self.site.edits += 1
        new = old.edit(event.edit, self.site.edits)
        if new.image != old.image:
            new = new._replace(is_private=event.is_private)
        if event.confirmation in ("in advance", "of a failure"):
            # It also names the new volume, and must still not confirm the way back.
            names = {name for service, name, _ in self.site.list_mounted() if service == old.service}
            new = new._replace(
                confirmation=",".join(sorted({*names, new.name, f"edit{self.site.edits}"} - {""}))
            )
        if event.confirmation == "of a failure":
            self._fail(new._replace(is_crashing=True))
            return
        roll_back = partial(self.client.roll_back, deployment)
        containers = self._list_containers(old)
        message, is_stored = self._submit(new, self.site.deploy)
        if message:
            self._disturb(event.meanwhile, rules.KEEPS_RUNNING)
            if not event.confirmation:
                self._withdraw(roll_back if is_stored and event.undo == "rollback" else self.site.deploy)
                is_same = event.meanwhile or self._list_containers(old) == containers
                self.promises.require(is_same, rules.KEEPS_RUNNING, "the revert has replaced the old task")
                return
            if event.meanwhile:  # the data may have moved
                message = self._read_hold() or self.site.deploy().text
            self._confirm(message, copies=event.confirmation == "after a copy")
        else:
            self._disturb(event.meanwhile, rules.RETURNS)
        if event.undo == "rollback" and not message:  # after a hold, the previous spec is the held one
            self._return_to(old, roll_back)
        elif event.undo or not new.has_data:
            self._return_to(old, self.site.deploy)

    def _return_to(self, old: Database, send: Callable[[], Result]) -> None:
        """The label stays in the user's files, as the last change has left it."""
        if message := self._submit(old._replace(confirmation=self.running.confirmation), send)[0]:
            self._confirm(message)

    def _list_containers(self, database: Database) -> list[Container]:
        """Return the containers that run with this declaration."""
        return [
            container
            for host in self.site.list_working()
            for container in self.site.list_containers(database.service, host)
            if container.body["Image"].startswith(database.name_image(0).rpartition(".")[0])
            and container.body["Image"].endswith("-crashing") == database.is_crashing
            and self.ledger.find_data_mount(container) == (database.name, database.is_read_only)
        ]

    def _read_status(self) -> dict[str, str]:
        return self.site.call("GET", f"/services/{self.running.service}").get("UpdateStatus") or {}

    def _read_hold(self) -> str:
        status = self._read_status()
        is_held = status.get("State", "").endswith("paused") and LEAVE_DATA in status["Message"]
        return status["Message"] if is_held else ""

    def _submit(self, new: Database, send: Callable[[], Result]) -> tuple[str, bool]:
        """Send a change. Return the message if it is held, and whether the swarm has stored its spec."""
        old, promises = self.running, self.promises
        is_confirmed = new.confirmation != old.confirmation
        must_be_held = old.must_be_held(new) and not is_confirmed
        containers = self._list_containers(old)
        self.layout.database, self.ledger.agreed = new, [old.name] if must_be_held else [old.name, new.name]
        result = send()
        if result.is_ok:
            self._await(lambda: self._list_containers(new) or self._read_hold())
        if not (message := self._read_hold() if result.is_ok else result.text):
            promises.insist(not must_be_held, rules.HELD, f"{old} has become {new}")
            self._arrive(new)
            return "", True
        self.site.note(f"held: {message}")
        is_harmless = (old.name, old.image, old.target) == (new.name, new.image, new.target) and old.is_named
        may_be_held = old.has_data and not is_harmless and not is_confirmed
        named = _CONFIRMATION.search(message)
        promises.insist(named and may_be_held, rules.RELEASED, message)
        promises.insist(not must_be_held or old.name in named[1].split(","), rules.HELD, message)
        self.ledger.agreed = [old.name]
        self.site.sleep(8)
        promises.insist(self._list_containers(old) == containers, rules.KEEPS_RUNNING, "it has been stopped")
        return message, bool(self._read_hold())

    def _await(self, condition: Callable[[], object]) -> bool:
        """Wait, and follow the advice if the replica waits for data that an earlier event has displaced."""
        for _ in range(ROUNDS):
            if self.site.wait(condition, UPDATE_S):
                return True
            if not self.promises.operator.revive(self.layout.database.service):
                break
        return False

    def _arrive(self, new: Database) -> None:
        self.promises.insist(self._list_containers(new), rules.RELEASED, f"no task runs with {new}")
        self.site.sleep(4)
        self.running, self.ledger.agreed = new, [new.name]
        self.promises.check_ledger()

    def _disturb(self, kind: str, promise: str) -> None:
        site, service = self.site, self.running.service
        host = next(one for one in site.list_working() if site.list_containers(service, one))
        with disturb(site, self.promises, kind, host):
            pass
        is_back = self._await(lambda: self._list_containers(self.running))
        self.promises.insist(is_back, promise, f"no task runs with {self.running} after the {kind}")

    def _withdraw(self, send: Callable[[], Result]) -> None:
        """Take back a change that is held, or that has been rolled back."""
        self.layout.database = self.running
        result = send()
        self.promises.insist(result.is_ok, rules.RELEASED, result.text)
        self.site.sleep(8)
        self.promises.insist(not self._read_hold(), rules.RELEASED, self._read_hold())

    def _confirm(self, message: str, *, copies: bool = False) -> None:
        new = self.layout.database._replace(confirmation=_CONFIRMATION.search(message)[1])
        if "has confirmed an earlier change" in message:
            self.layout.database = self.running = self.running._replace(confirmation="")
            self._withdraw(self.site.deploy)
        if copies and self.running.must_be_held(new) and new.name:
            self._copy(message, self.running.name, new.name)
        self._submit(new, self.site.deploy)

    def _copy(self, message: str, origin: str, target: str) -> None:
        """Do what the printed commands would. They fail if the target has files."""
        stop = re.search(r"`swarmctl (stop [^`]*)`", message)
        hosts = [host for command, host in _COPY.findall(message) if _names_both(command, origin, target)]
        self.promises.insist(stop and hosts, rules.HELD, f"no command copies {origin} to {target}: {message}")
        self.promises.insist(hosts[0] == self.ledger.places[origin], rules.ADVICE, message)
        if not self.ledger.wanted[target]:
            result = self.site.run(stop[1])
            self.promises.insist(result.is_ok, rules.ADVICE, result.text)
            self.site.act(self.ledger.copy_rows, hosts[0], origin, target)
            self.site.sleep(COPY_S)

    def _fail(self, new: Database) -> None:
        """Send a confirmed change whose program crashes. Its automatic rollback needs no confirmation."""
        old = self.running
        self.layout.database, self.ledger.agreed = new, [old.name, new.name]
        result = self.site.deploy()
        self.promises.insist(result.is_ok, rules.RELEASED, result.text)
        self._await(lambda: self._read_status().get("State") in ("rollback_completed", "rollback_paused"))
        self.promises.insist(not self._read_hold(), rules.RELEASED, self._read_hold())
        self._await(lambda: self._list_containers(old))
        self._arrive(old)
        self.site.releases[old.service] += 1  # so that a later rollback has a deployment that works
        self._withdraw(self.site.deploy)

    def rename(self) -> None:
        """After the removal of the old service, a new one may begin with empty volumes of its image."""
        old, site = self.running, self.site
        new = old.rename()
        site.releases[new.service] = site.releases[old.service]
        if self.client.is_atomic and not old.is_named:
            containers = self._list_containers(old)
            self.layout.database = new
            result = site.deploy()
            is_refused = not result.is_ok and old.name.removesuffix("_1") in result.text
            self.promises.insist(is_refused, rules.HELD, f"the rename would leave {old.name}: {result.text}")
            self.promises.insist(self._list_containers(old) == containers, rules.KEEPS_RUNNING, result.text)
            new = new.mount_data_of(old)
        stated = {new.name, self.layout.name_data("wal"), new.source}
        others = [
            name for service, name, _ in site.list_mounted() if service == old.service and name not in stated
        ]
        self.layout.database, self.ledger.agreed = new, [new.name, old.name]
        result = site.deploy()
        if not result.is_ok and any(name.removesuffix("_1") in result.text for name in others):
            self.layout.database, self.ledger.agreed = old, [old.name]  # an earlier image has left a volume
            return
        self.promises.insist(result.is_ok, rules.RELEASED, result.text)
        self._await(lambda: self._list_containers(new))
        self._arrive(new)


def _names_both(command: str, origin: str, target: str) -> bool:
    words = shlex.split(command)
    if is_path(origin) and is_path(target):
        return re.search(rf"cp -aT {origin}\S* {target}", words[-1]) is not None
    return f"{origin}:/from:ro" in words and f"{target}:/to" in words
