"""``GET /swarm-agent/what-if``: what would happen if hosts were lost, or one more were there (``diagnostics.findings.what_if``), asked of this manager's state."""

from __future__ import annotations

import asyncio
import os
import sys
from collections import defaultdict
from itertools import chain, combinations

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.dispatcher.liveness import SILENCE
from swarm_agent.core.dispatcher.session_timing import compute_timing
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.limits import WHAT_IF_PAIRS, WHAT_IF_S
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import Store
from swarm_agent.core.system.programs import run_program
from swarm_agent.diagnostics.findings.what_if import Outcome, Paper, Supposition

__all__ = ["Outcome", "Supposition", "ask", "forecast", "outcomes"]
PARAMETERS = frozenset(("lose", "add", "each", "drain", "activate"))
_answering: set[str] = set()  # one person's question at a time, as each takes half the cores


async def ask(backend: Reader, request: Request) -> Response:
    """Parameters: ``lose``, hosts that are lost together, separated by commas, as names, ids or label=value; ``add``, a host to which a new one is equal; ``each``, a label
    whose values are lost one at a time; ``drain`` or ``activate``, a node whose availability changes. Without any, each host that is not down is lost alone. ``pairs``: what would be lost one at a time is lost two at a time."""
    questions = _questions(backend.store, request.query, pairs=flag(request, "pairs"))
    return Response(200, await outcomes(backend, request, questions), (("Content-Type", "application/json"),))


async def outcomes(
    backend: Reader, request: Request, questions: tuple[Supposition, ...] | None = None
) -> bytes:
    """A list of ``Outcome`` as JSON; by default, for the loss of each host. Ends when the client of ``request`` leaves."""
    if questions is None:
        questions = _questions(backend.store, {})
    if _answering:
        raise HttpError(
            503,
            "this manager is already running a simulation: retry later, or use another manager",
        )
    _answering.add("")
    cores = max(1, len(os.sched_getaffinity(0)) // 2)
    answer = asyncio.create_task(forecast(backend.store, backend.now(), questions, cores), name="what if")
    gone = asyncio.create_task(request.connection.gone(), name="what if: client")
    try:
        await asyncio.wait({answer, gone}, return_when=asyncio.FIRST_COMPLETED)
        if not answer.done():
            raise ConnectionResetError("the client did not wait for the answer")
        return answer.result()
    finally:
        answer.cancel()
        gone.cancel()
        await asyncio.gather(answer, gone, return_exceptions=True)
        _answering.clear()


def _questions(store: Store, query: dict[str, str], *, pairs: bool = False) -> tuple[Supposition, ...]:
    given = query.keys() & PARAMETERS
    if len(given) > 1:
        raise HttpError(400, f"pass at most one of the parameters {', '.join(sorted(PARAMETERS))}")
    if pairs and given - {"each"}:
        raise HttpError(
            400,
            f"pairs cannot be combined with {min(given)}: they are formed from all hosts, or from the "
            "values of a label (each)",
        )
    if "lose" in query:
        return (
            Supposition(
                lose=tuple({id_: None for word in query["lose"].split(",") for id_ in _named(store, word)})
            ),
        )
    for name in ("add", "drain", "activate"):
        if name in query:
            about = {name: resolve(store, Node, query[name]).id}
            return (msgspec.structs.replace(Supposition(), **about),)
    groups: defaultdict[str, list[str]] = defaultdict(list)
    for node in sorted(store.nodes.all(), key=lambda n: (n.description.hostname, n.id)):
        group = (node.spec.labels or {}).get(query["each"], "") if "each" in query else node.id
        if group:
            groups[group].append(node.id)
    if not groups:
        raise HttpError(404, f"no node has the label {query.get('each', '')}")
    lost = [ids for _, ids in sorted(groups.items())] if "each" in query else list(groups.values())
    down = {node.id for node in store.nodes.all() if node.status.state == NodeState.DOWN}
    lost = [ids for ids in lost if not down.issuperset(ids)]  # they cannot fail again
    if not pairs:
        return tuple(Supposition(lose=tuple(ids)) for ids in lost)
    number = len(lost) * (len(lost) - 1) // 2
    if number > WHAT_IF_PAIRS:
        raise HttpError(
            400,
            f"{len(lost)} hosts make {number} pairs, but at most {WHAT_IF_PAIRS} can be simulated at once. "
            "Use the pairs of a label's values, such as racks (--each rack), or name two hosts",
        )
    return tuple(Supposition(lose=tuple(chain(*pair))) for pair in combinations(lost, 2))


def _named(store: Store, word: str) -> list[str]:
    """Ids of the nodes that a name, an id or label=value stands for."""
    label, equals, value = word.partition("=")
    if not equals:
        return [resolve(store, Node, word).id]
    found = [node.id for node in store.nodes.all() if (node.spec.labels or {}).get(label) == value]
    if not found:
        raise HttpError(404, f"no node has the label {word}")
    return found


async def forecast(store: Store, now: int, questions: tuple[Supposition, ...], cores: int) -> bytes:
    """A list of ``Outcome`` as JSON, by a process of its own: an answer takes longer than this one's loop may pause.

    Raises:
        HttpError: it took too long.
    """
    period_s = compute_timing(store).period_s
    view, index, level = store.snapshot(), store.index, store.feature_level

    def write() -> bytes:
        paper = Paper(tuple(view), index, level, now, SILENCE * period_s, questions, cores)
        return msgspec.msgpack.encode(paper)

    paper = await asyncio.to_thread(write)
    argv = sys.executable, "-m", "swarm_agent.wiring.what_if"
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    try:
        done = await run_program(argv, WHAT_IF_S, request=paper, env=env)
    except TimeoutError as err:
        raise HttpError(503, f"the simulation timed out after {WHAT_IF_S:g} s: select fewer nodes") from err
    if done.returncode:
        errors = done.stderr.decode(errors="replace")[-2000:]
        raise RuntimeError(f"what_if ended with {done.returncode}: {errors}")
    return done.stdout
