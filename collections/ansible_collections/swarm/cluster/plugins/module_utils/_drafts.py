# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: send a module's requests to a draft, the leader's private copy of the swarm.

All declaring tasks of a run share one simulated draft in check mode, so each sees the earlier ones' changes.
"""

# The base class has no annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Callable, Iterator
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import CONTEXT, ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

Json = dict[str, Any]
# In the arguments and in the result. Only the action plugin sets and reads it, so it is no option.
KEY = "_swarm_run"
LOST, OUTDATED = "draft_lost", "draft_outdated"
_DRAFTS = "/swarm-agent/drafts/"
_FORGOTTEN = (
    "the leader has lost what the earlier tasks would have changed, because it was replaced or has not been "
    "asked for a long time"
)


class MissingFile(Invalid):
    """A file that an option names does not exist on this host."""


def list_missing(error: Exception) -> list[tuple[str, str]]:
    """Return the kind and name of the objects or the file whose absence is all that causes an error."""
    if isinstance(error, MissingFile):
        return [("file", error.path)]
    conflicts = getattr(error, "conflicts", ())
    return [(one["Kind"], one["Name"]) for one in conflicts if one["Reason"] == "missing"]


def tolerate_missing(module: Any, run: Callable[[], Json], empty: Json) -> Json:
    """Return the result of ``run``. In check mode, something missing gives a warning and ``empty``.

    A draft cannot show what tasks of other kinds would have created, such as a file or a backup target.
    """
    try:
        return run()
    except (Invalid, ApiError) as error:
        if not (module.check_mode and list_missing(error)):
            raise
        module.warn(f"{module.params['name']} needs something that an earlier task has to create: {error}")
        return {"changed": True, "changes": [], **empty}


def _open(client: Client, path: str, query: Json | None = None) -> Json:
    try:
        return dict(client.call("PUT", path, query))
    except ApiError as error:
        # An earlier release passes the unknown route to the engine, or refuses it to other roles.
        if error.status not in (403, 404) or client.is_accepted:
            raise
        raise ApiError(
            "this task needs agents of 0.14 or later: run the playbook swarm.cluster.upgrade"
        ) from error


def require_drafts(client: Client) -> None:
    """Raise ``ApiError`` unless this manager and the leader run 0.14 or later."""
    with open_draft(client):
        pass


class RunClient(Client):
    """The client of check mode. Its first request about the swarm opens the run's draft.

    ``run`` is from the action plugin. It has the name of the ``draft``, and under ``changed`` the values
    of ``joined`` of the earlier tasks that have made a change. The loss of such a draft is an error. If the
    run ``is_real``, and only single tasks are in check mode, it is a warning.
    """

    def __init__(self, path: str, timeout: int, run: Json, warn: Callable[[str], None]) -> None:
        super().__init__(path, timeout)
        self._run, self._warn = run, warn
        self.joined = ""  # identifies the draft once it is open
        self._unopened = _DRAFTS + (run.get("draft") or os.urandom(16).hex())

    def _prefix(self, path: str) -> str:
        if self._unopened and self.is_about_swarm(path):
            draft, self._unopened = self._unopened, ""
            try:
                self._join(draft)
            finally:
                self.draft = draft  # also after an error: no write may reach the swarm
        return str(super()._prefix(path))

    def _join(self, draft: str) -> None:
        opened = _open(self, draft, {"simulate": "1"})
        self.swarm_id = opened["SwarmID"]
        # Each identity has drafts of its own, and a context may have another one than the sockets.
        self.joined = self.swarm_id + (self.path if self.path.startswith(CONTEXT) else "")
        if not (opened["New"] and self.joined in self._run.get("changed", ())):
            return
        if self._run.get("is_real"):
            self._warn(f"{_FORGOTTEN}, so this task compares with the swarm as it is")
            return
        self.call("DELETE", draft)  # so that the later tasks fail too
        error = ApiError(f"{_FORGOTTEN}: run the check again", 410)
        error.cause = LOST
        raise error


def build_report(client: Client) -> Json:
    """Return, for the action plugin, the swarm's id and the draft that the task has used."""
    report = {"swarm": client.swarm_id, "draft": client.joined if isinstance(client, RunClient) else ""}
    return {KEY: {json.dumps(report): ""}}  # as a key, because Ansible masks secrets in values


@contextlib.contextmanager
def open_draft(outer: Client) -> Iterator[tuple[Client, Callable[[Json], Json]]]:
    """Yield the client of a new draft, and the function that commits it. ``outer`` may be in a draft."""
    path = _DRAFTS + os.urandom(16).hex()
    _open(outer, path)
    inner = Client(outer.path, outer.timeout)
    inner.draft, inner.syntax, inner.manager_info = outer.draft + path, outer.syntax, outer.manager_info
    is_open = True

    def commit(request: Json) -> Json:
        nonlocal is_open
        response = dict(outer.call("POST", path, body=request))
        is_open = False
        return response

    try:
        yield inner, commit
    finally:
        if is_open:
            with contextlib.suppress(ApiError):  # it expires
                outer.call("DELETE", path)
