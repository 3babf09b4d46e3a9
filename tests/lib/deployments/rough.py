"""Adds cut writes and races to the model. A cut excuses nothing: every other promise holds as without it."""

from __future__ import annotations

from collections import Counter
from typing import Any

from tests.lib.deployments.clients import Result, Swarmctl
from tests.lib.deployments.model import require
from tests.lib.deployments.operations import OperatedModel
from tests.lib.deployments.races import ONCE, Races
from tests.lib.deployments.stories import Edit
from tests.lib.deployments.wire import Wire


class RoughModel(OperatedModel):
    def __init__(self, client: Swarmctl, wire: Wire) -> None:
        super().__init__(client)
        self.wire = wire
        self.cuts: tuple[str, ...] = ()

    def play(self) -> None:
        super().play()
        found = [one.arguments for one in self.story.edits if one.verb == "race"]
        if found and self.client.is_stack:
            races = Races(self.client, self.wire, form=found[0][0])
            for _, first, second in found:
                races.play(first, second)

    def cut(self, *kinds: str) -> None:
        self.cuts = kinds

    def race(self, *_arguments: Any) -> None:
        """Races come last."""

    def execute(self, edit: Edit) -> Result:
        self.wire.cuts, self.cuts = list(self.cuts), ()
        if not self.wire.cuts:
            return super().execute(edit)
        number, version = self.swarm.read_deployment(), self.read_token_version()
        started, working = len(self.swarm.list_started()), self.list_working()
        result = super().execute(edit)
        self.wire.heal()
        require(result.code in (None, 0, 2, 3), "a result is known", result.text)
        is_undone = self.swarm.read_latest().get("By") == "the leader"
        require(self.swarm.read_deployment() <= number + 1 + is_undone, ONCE, result.text)
        require(self.read_token_version() <= version + 1, ONCE, result.text)
        if edit.verb == "restart" and (name := edit.arguments[0]) in working:
            starts = Counter(one.service for one in self.swarm.list_started()[started:])
            require(starts[name] <= self.count_tasks(name, self.live[name]), ONCE, result.text)
        return result

    def read_token_version(self) -> int:
        return len(self.swarm.call("GET", "/swarm-agent/secrets/token/versions"))
