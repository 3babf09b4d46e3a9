"""Commands about single tasks, on whatever node they run: run a command in one, read its output."""

from __future__ import annotations

import argparse
import contextlib
import datetime
import http.client
import json
import os
import queue
import re
import signal
import socket
import struct
import sys
import termios
import threading
import time
import tty
from collections.abc import Callable, Iterator
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, TypeVar
from urllib.parse import parse_qsl, quote, urlencode

from swarm_agent.cli.client import (
    OUTCOME_UNKNOWN,
    ApiConnection,
    Failed,
    LeaderMissing,
    add_command,
    call,
    describe_refusal,
    explain_failure,
    fail_over,
    get_manager,
    is_remote,
    open_response,
)
from swarm_agent.cli.links.link import LinkError, LinkLost
from swarm_agent.cli.links.log_cursor import LogCursor, parse_stamp
from swarm_agent.cli.lookup import fetch_object, find_tasks
from swarm_agent.cli.projects.log_scope import choose_scope
from swarm_agent.cli.terminal import escape_controls
from swarm_agent.cli.watching import report_loss, wait_for_agent
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.durations import parse_duration

CHUNK = 64 * 1024
READ_SIZE = 256 << 10
SIZE_S = 10.0  # how long to try to set the terminal's size, which the engine refuses until the command runs
ENDED_S = 5.0  # how long the engine may take to know the exit code after the command's output has ended
PAUSE_S = 0.02
ELECTION_S = 60.0
MIN_RATE = 1 << 20  # bytes per second at which output is read ahead
IN_TRANSIT = 16 << 20  # more than all buffers between the command and swarmctl
MAX_AHEAD = 256 << 20
STALL_S = 0.1
MULTIPLEXED = "application/vnd.docker.multiplexed-stream"
SYSTEM_ERROR = 3  # the stream of a frame that holds an error of the daemon
NOT_STARTED = "the command was not started: "  # swarm_exec then reports no change
HEAD = struct.Struct(">BxxxL")  # of a piece: its stream, and its length
_GAP_WARNING = b"warning: incomplete log stream: "  # has the manager's time, and is no part of a log
_STYLE = re.compile(r"(\x1b\[[0-9;]*m|\t|\r?\n)")  # what a log may do on a terminal
_ENDED = ("complete", "shutdown", "failed", "rejected", "orphaned", "remove")
_T = TypeVar("_T")
Output = Iterator[tuple[int, bytes]]
Batch = list[tuple[int, bytes]]  # the pieces that one read has completed
Streams = tuple[str, socket.socket, http.client.HTTPResponse]  # a command's API path, input and output


# --- exec ------------------------------------------------------------------------------------------------------------------
def execute(path: str, arguments: argparse.Namespace) -> None:
    """Run a command in a task on any node, and exit with its code."""
    if arguments.allow or arguments.forbid:
        if arguments.task:
            raise Failed("--allow and --forbid only change a setting, so they cannot be combined with a task")
        _allow(path, allowed=arguments.allow)
        return
    words = arguments.words[1:] if arguments.words[:1] == ["--"] else arguments.words
    if not arguments.task or not words:
        raise Failed("name a task and a command: swarmctl exec web.1 -- ls /")
    has_terminal = sys.stdin.isatty() and sys.stdout.isatty() and not arguments.no_tty
    wanted = {
        "Cmd": words,
        "Tty": has_terminal,
        "User": arguments.user,
        "WorkingDir": arguments.workdir,
        "Env": arguments.env,
    }
    try:
        running = [t for t in find_tasks(path, arguments.task) if t["Status"]["State"] == "running"]
        if not running:
            raise Failed(f"no task of {arguments.task} is running: swarmctl why SERVICE shows the cause")
        command = create_exec(path, running[0]["ID"], wanted)
    except Failed as error:
        error.args = (f"{NOT_STARTED}{error}",)
        raise
    with open_exec(path, command, has_terminal=has_terminal) as streams:
        sys.exit(relay(path, *streams, has_terminal=has_terminal))


def create_exec(path: str, task_id: str, wanted: Json) -> str:
    """Prepare a command in a running task, and return its path. ``wanted``: as for Docker's exec."""
    body = {**wanted, "AttachStdin": True, "AttachStdout": True, "AttachStderr": True}
    target = f"/swarm-agent/tasks/{task_id}/exec"
    return f"{target}/{call(path, 'POST', target, {k: v for k, v in body.items() if v})['Id']}"


@contextlib.contextmanager
def open_exec(path: str, command: str, *, has_terminal: bool = False) -> Iterator[Streams]:
    """Start a command that ``create_exec`` has prepared."""
    sock, answer = open_stream(path, f"{command}/start", {"Tty": has_terminal}, f"\n{OUTCOME_UNKNOWN}")
    with sock, answer:
        yield command, sock, answer


def relay(
    path: str, command: str, sock: socket.socket, answer: http.client.HTTPResponse, *, has_terminal: bool
) -> int:
    """Connect the standard streams to a command, and return its exit code. Raises Failed if output is lost."""
    codes: list[int] = []

    def read() -> Output:
        try:
            with contextlib.suppress(ConnectionResetError):  # the command has not read all input
                yield from read_pieces(answer.fp, framed=not has_terminal)
        except LinkError as err:
            raise explain_failure(
                path, err, "\nThe output is incomplete, and the command may still run."
            ) from err
        codes.append(read_exit_code(path, command))  # the engine may forget it before the output is consumed

    try:
        with _terminal(path, command) if has_terminal else contextlib.nullcontext():
            threading.Thread(target=_type, args=(sock,), daemon=True).start()
            for stream, data in read() if has_terminal else read_ahead(read()):
                _put(stream, data)
    finally:
        disconnect(sock)  # the response cannot be closed while a thread reads it
    return codes[0]


def read_ahead(output: Output) -> Output:
    """Keep reading while the consumer stalls: seconds after an exit, the engine drops unread output.

    Raises Failed if the buffer was full so close to the end that this may have happened.
    """
    pending = queue.SimpleQueue[tuple[int, bytes] | Exception | None]()
    progress, consumed = threading.Condition(), 0

    def read() -> None:
        received = safe_from = 0
        try:
            for piece in output:
                pending.put(piece)
                received += len(piece[1])
                wait_until_consumed(received - MIN_RATE, len(piece[1]) / MIN_RATE)
                if not wait_until_consumed(received - MAX_AHEAD, STALL_S):
                    safe_from = received + IN_TRANSIT
                    wait_until_consumed(received - MAX_AHEAD, None)
        except Exception as error:  # noqa: BLE001 - the consumer raises it
            pending.put(error)
        else:
            text = "the output was read too slowly, and its end may be missing: write it to a file"
            pending.put(Failed(text) if received < safe_from else None)

    def wait_until_consumed(count: int, timeout_s: float | None) -> bool:
        with progress:
            return progress.wait_for(lambda: consumed >= count, timeout_s)

    threading.Thread(target=read, daemon=True).start()
    while (item := pending.get()) is not None:
        if isinstance(item, Exception):
            raise item
        yield item
        with progress:
            consumed += len(item[1])
            progress.notify()


def disconnect(sock: socket.socket) -> None:
    with contextlib.suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


def read_exit_code(path: str, command: str) -> int:
    """Raises Failed if the command has not ended: then only the connection with it has."""
    deadline = time.monotonic() + ENDED_S
    while time.monotonic() < deadline:
        code = _inspect_exit_code(path, command)
        if code is not None:
            return code
        time.sleep(PAUSE_S)
    raise Failed("the connection with the command was lost; it may still run")


def _inspect_exit_code(path: str, command: str) -> int | None:
    """Wait out an election, because only the leader can request a connection to another node."""
    deadline = time.monotonic() + ELECTION_S
    while True:
        try:
            code: int | None = call(path, "GET", f"{command}/json")["ExitCode"]
        except LeaderMissing:
            if time.monotonic() > deadline:
                raise
            time.sleep(25 * PAUSE_S)
        else:
            return code


def _allow(path: str, *, allowed: bool) -> None:
    from swarm_agent.core.objects.labels.options import EXEC  # noqa: PLC0415 - slow to import

    swarm = call(path, "GET", "/swarm")
    spec = swarm["Spec"]
    spec["Labels"] = {**(spec.get("Labels") or {}), EXEC: "true" if allowed else "false"}
    call(path, "POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)
    print(f"swarmctl exec is {'allowed' if allowed else 'forbidden'} in the whole swarm")


def open_stream(
    path: str,
    target: str,
    body: Json | None,
    doubt: str = "",
    *,
    failure: str = "the command was not started",
    protocol: str = "tcp",
) -> tuple[socket.socket, http.client.HTTPResponse]:
    """A connection that the command has taken over, for its input, and an answer whose ``fp`` has its output.

    ``doubt``: the remark for a lost response, if this request is the one that starts the command.
    ``failure``: how the error begins otherwise.
    """
    connection, is_sent = ApiConnection(path), False
    headers = {"Content-Type": "application/json", "Connection": "Upgrade", "Upgrade": protocol}
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(connection.close)
        try:
            connection.request("POST", target, None if body is None else json.dumps(body), headers)
            sock: socket.socket = connection.sock
            is_sent = True
            answer = on_failure.enter_context(http.client.HTTPResponse(sock, method="POST"))
            answer.begin()
            if answer.status >= 400:
                raise Failed(describe_refusal(answer.status, answer.read()))
        except (OSError, http.client.HTTPException) as err:
            if is_sent and doubt:
                raise explain_failure(path, err, doubt) from err
            raise Failed(f"{failure}: {err}") from err
        on_failure.pop_all()
    sock.settimeout(None)
    return sock, answer


def _type(sock: socket.socket) -> None:
    """Standard input, until it ends. In a thread of its own: while a command does not read, its output has to be read."""
    with contextlib.suppress(OSError):
        while typed := os.read(sys.stdin.fileno(), CHUNK):
            sock.sendall(typed)
    with contextlib.suppress(OSError):  # also if the input is unreadable, as under nohup
        sock.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def _terminal(path: str, command: str) -> Iterator[None]:
    """Pass on every key, and each new size of the window.

    A thread sends the sizes. A signal handler could interrupt itself while it holds a lock of the link.
    """
    changes = queue.SimpleQueue[bool]()  # False ends the thread

    def send_size() -> bool:
        width, height = os.get_terminal_size(sys.stdout.fileno())  # not what the environment says of another
        try:
            call(path, "POST", f"{command}/resize?h={height}&w={width}")
        except Failed:  # it does not run yet, or has ended
            return False
        return True

    def follow_size() -> None:
        with contextlib.suppress(OSError):  # the terminal is gone
            while changes.get():
                if changes.empty():
                    send_size()

    before = termios.tcgetattr(sys.stdin)
    signal.signal(signal.SIGWINCH, lambda *_: changes.put(True))
    try:
        tty.setraw(sys.stdin, termios.TCSADRAIN)  # keeps what was typed already
        deadline = time.monotonic() + SIZE_S
        while not send_size() and time.monotonic() < deadline:
            if call(path, "GET", f"{command}/json")["ExitCode"] is not None:
                break
            time.sleep(PAUSE_S)
        threading.Thread(target=follow_size, daemon=True).start()
        yield
    finally:
        signal.signal(signal.SIGWINCH, signal.SIG_DFL)
        changes.put(False)
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)


# --- logs ------------------------------------------------------------------------------------------------------------------
def logs(path: str, arguments: argparse.Namespace) -> None:
    """Show what the tasks of a stack or a service, or one task, have written. Each line begins with its task and node."""
    options = {"stdout": 1, "stderr": 1, "details": 1, "tail": arguments.tail}
    options |= {name: 1 for name in ("follow", "timestamps") if getattr(arguments, name)}
    options |= {
        name: parse_log_time(getattr(arguments, name))
        for name in ("since", "until")
        if getattr(arguments, name)
    }
    origins, scope = _Origins(path), choose_scope(path, arguments)
    subject = origins.find_stack(scope.stack) if scope.stack else origins.find_subject(arguments.task[0])
    resumes = arguments.follow and is_remote(path)
    # A terminal's log has no frames, so times would appear inside its long lines.
    notes_start = arguments.tail == "all" and not origins.has_terminal()
    is_stamped = arguments.timestamps or resumes or notes_start
    notes, joiner = _LogNotes(notes_start), _LineJoiner()
    options |= {"timestamps": 1} if is_stamped else {}
    on_terminal = {1: sys.stdout.isatty(), 2: sys.stderr.isatty()}

    def read(response: http.client.HTTPResponse, cursor: LogCursor) -> Iterator[Output]:
        framed = response.getheader("Content-Type") == MULTIPLEXED
        notes.read_header(response)
        gaps_of = "" if arguments.follow else subject
        for batch in _read_frames(response) if framed else _fail_after_gap(_read_lines(response), gaps_of):
            yield format_lines(batch, cursor)

    def format_lines(batch: Batch, cursor: LogCursor) -> Output:
        for stream, line in batch:
            stamp, _, rest = line.partition(b" ") if is_stamped else (b"", b"", line)
            details, _, text = rest.partition(b" ")
            if not scope.includes(details):
                continue
            if is_logged := not text.startswith(_GAP_WARNING):
                notes.show(stamp)
            is_tracked = resumes and is_logged
            if not is_logged and on_terminal.get(stream):  # in a pipe, every line keeps its columns
                text = text.replace(b": lines are ", b": lines of %s are " % origins.name(details), 1)
                yield stream, joiner.format(stream, b"", b"", text)
            elif not is_tracked or cursor.accept(
                (details, stream), stamp.decode("latin-1"), time.monotonic()
            ):
                prefix = (stamp + b" " if arguments.timestamps else b"") + origins.name(details) + b" | "
                yield stream, joiner.format(stream, details if is_logged else b"", prefix, text)

    for output in read_log(path, f"/{subject}/logs", options, read):
        _print_lines(output, on_terminal)


def _fail_after_gap(batches: Iterator[Batch], subject: str) -> Iterator[Batch]:
    """Raise Failed at the end of a log that lacks lines, which the manager can report only in a frame.

    ``subject``: the log's path, or "" to accept gaps. A removed node's lines are no part of a service's log.
    """
    accepted = () if subject.startswith("tasks/") else (b"it was removed from the swarm\n",)
    has_gap = False
    for batch in batches:
        yield batch
        has_gap |= any(_GAP_WARNING in line and not line.endswith(accepted) for _, line in batch)
    if has_gap and subject:
        raise Failed("the log is incomplete")


def _print_lines(output: Output, on_terminal: dict[int, bool]) -> None:
    """Write consecutive lines of a stream at once, because a write costs more than all else of a line."""
    for stream, group in groupby(output, itemgetter(0)):
        lines = map(itemgetter(1), group)
        _put(stream, b"".join(map(_escape_line, lines) if on_terminal.get(stream) else lines))


def _escape_line(line: bytes) -> bytes:
    """Keep colours, but show other commands for the terminal as text."""
    parts = _STYLE.split(line.decode(errors="backslashreplace"))
    parts[::2] = map(escape_controls, parts[::2])
    return "".join(parts).encode()


class _LineJoiner:
    """Gives each line one prefix, although the engine sends a long one in pieces of 16 KiB."""

    def __init__(self) -> None:
        self._unended: dict[int, bytes] = {}  # by stream: the source of a line that has not ended

    def format(self, stream: int, source: bytes, prefix: bytes, piece: bytes) -> bytes:
        """Return what to write. A piece from another source begins a new line."""
        if stream in self._unended:
            prefix = b"" if self._unended.pop(stream) == source else b"\n" + prefix
        if piece[-1:] != b"\n":
            self._unended[stream] = source
        return prefix + piece


class _LogNotes:
    """States once, before the first line, where a merged log begins and what it lacks."""

    def __init__(self, notes_start: bool) -> None:
        self._notes_start = notes_start
        self._gaps: list[str] | None = None  # None: the log of one task, which is not merged
        self._is_shown = False

    def read_header(self, response: http.client.HTTPResponse) -> None:
        self._gaps = json.loads(response.getheader("Swarm-Log-Gaps", "null"))

    def show(self, stamp: bytes) -> None:
        if self._is_shown or self._gaps is None:
            return
        self._is_shown, notes = True, self._gaps
        if self._notes_start and (at := parse_stamp(stamp.decode("latin-1"))):
            start = datetime.datetime.fromtimestamp(at, datetime.UTC)
            notes = [f"the log begins at {start:%Y-%m-%dT%H:%M:%SZ}", *notes]
        for note in notes:
            print(f"note: {escape_controls(note)}", file=sys.stderr, flush=True)


def read_log(
    path: str,
    target: str,
    options: Json,
    read: Callable[[http.client.HTTPResponse, LogCursor], Iterator[_T]],
) -> Iterator[_T]:
    """Yield what ``read`` makes of a log. A followed log continues after a lost connection. Raises Failed."""
    has_start = "follow" in options and options["tail"] != "all" and is_remote(path)
    cursor = LogCursor(options, _read_swarm_time(path) if has_start else 0.0)
    with contextlib.ExitStack() as stack:

        def request() -> http.client.HTTPResponse:
            stack.close()
            connection = stack.enter_context(contextlib.closing(ApiConnection(path)))
            connection.is_repeatable = "follow" in options
            return stack.enter_context(
                open_response(connection, path, f"{target}?{urlencode(cursor.options)}")
            )

        response = request()
        while True:
            manager = get_manager(path)
            try:
                yield from read(response, cursor)
            except LinkLost as err:
                if "follow" not in options:
                    raise explain_failure(manager, err, "\nThe log is incomplete.") from err
                if manager == get_manager(path):  # a change of the manager has been reported
                    report_loss(explain_failure(manager, err))
            except (OSError, http.client.HTTPException) as err:
                if "follow" not in options or not fail_over(path, manager):
                    raise Failed(f"the logs ended early: {err}") from err
            else:
                return
            cursor.resume()
            response = wait_for_agent(request)


def build_stack_filter(stack: str) -> str:
    """Return the query that lists only a stack's services or tasks."""
    return urlencode({"filters": json.dumps({"label": [f"com.docker.stack.namespace={stack}"]})})


def _read_swarm_time(path: str) -> float:
    """Return the manager's time, because the local clock may be wrong."""
    with contextlib.suppress(Failed):
        return parse_stamp(call(path, "GET", "/info").get("SystemTime", "")) or time.time()
    return time.time()


def parse_log_time(text: str) -> str:
    """Seconds since 1970, as the API wants them."""
    if re.fullmatch(r"[0-9.]+", text):
        return text
    with contextlib.suppress(ValueError):
        return f"{datetime.datetime.fromisoformat(text).timestamp():.9f}"
    try:
        return f"{time.time() - parse_duration(text) / 1e9:.9f}"
    except ValueError as err:
        raise Failed(
            f"{text!r} is neither a time, such as 2026-01-31T12:00:00Z, nor a duration, such as 10m"
        ) from err


class _Origins:
    """Names for the ids that the details of a line begin with."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._names: dict[bytes, bytes] = {}  # by details
        self._objects: dict[tuple[str, str], Json] = {}  # by collection and id

    def find_subject(self, wanted: str) -> str:
        """Return the path of the service or task, and fetch the names that its log needs. Raises Failed."""
        try:
            service = fetch_object(self._path, "service", wanted)
        except Failed as err:
            if not err.status:
                raise
            task = find_tasks(self._path, wanted)[0]
            self._objects["tasks", task["ID"]] = task
            self._read("services", task["ServiceID"])
            self._read("nodes", task.get("NodeID", ""))
            return f"tasks/{task['ID']}"
        self._objects["services", service["ID"]] = service
        if self._list("tasks", f"?{urlencode({'filters': json.dumps({'service': [service['ID']]})})}"):
            self._list("nodes", "")
        return f"services/{service['ID']}"

    def find_stack(self, name: str) -> str:
        """Return the path of a stack, and fetch the names that its log needs."""
        query = f"?{build_stack_filter(name)}"
        if self._list("services", query) and self._list("tasks", query):
            self._list("nodes", "")
        return f"swarm-agent/stacks/{quote(name, safe='')}"

    def has_terminal(self) -> bool:
        services = (one for (collection, _), one in self._objects.items() if collection == "services")
        return any(one["Spec"]["TaskTemplate"].get("ContainerSpec", {}).get("TTY") for one in services)

    def _list(self, collection: str, query: str) -> bool:
        found = []
        with contextlib.suppress(Failed):
            found = call(self._path, "GET", f"/{collection}{query}")
        self._objects |= {(collection, one["ID"]): one for one in found}
        return bool(found)

    def _read(self, collection: str, id_: str) -> Json:
        if id_ and (collection, id_) not in self._objects:
            with contextlib.suppress(Failed):  # a task may be forgotten, and a node gone
                self._objects[collection, id_] = call(self._path, "GET", f"/{collection}/{id_}")
        return self._objects.get((collection, id_), {})

    def name(self, details: bytes) -> bytes:
        if details not in self._names:
            ids = dict(parse_qsl(details.decode().replace(",", "&")))
            service, task, node = (
                ids.get(f"com.docker.swarm.{kind}.id", "") for kind in ("service", "task", "node")
            )
            service = self._read("services", service).get("Spec", {}).get("Name", service)
            found = self._read("tasks", task)
            task = found.get("Slot") or task
            node = self._read("nodes", node).get("Description", {}).get("Hostname", node)
            self._names[details] = f"{service}.{task}@{node}{self._mark(found)}".encode()
        return self._names[details]

    def _mark(self, task: Json) -> str:
        """Return the state of an ended task if its lines could be taken for those of a running one."""
        state = task.get("Status", {}).get("State")
        if state not in _ENDED:
            return ""
        tasks = (one for (collection, _), one in self._objects.items() if collection == "tasks")
        states = (one["Status"]["State"] for one in tasks if one["ServiceID"] == task["ServiceID"])
        return f" ({state})" if "running" in states else ""


# --- streams ---------------------------------------------------------------------------------------------------------------
def read_pieces(source: Any, *, framed: bool) -> Iterator[tuple[int, bytes]]:
    """Stream (1: standard output, 2: standard error) and bytes, as they arrive. ``framed``: as the engine writes both into one connection."""
    if not framed:
        return ((1, data) for data in iter(lambda: source.read1(READ_SIZE), b""))
    return chain.from_iterable(_read_frames(source))


def _read_frames(source: Any) -> Iterator[Batch]:
    rest, unpack, head = b"", HEAD.unpack_from, HEAD.size
    while data := source.read1(READ_SIZE):
        rest += data
        frames: Batch = []
        at, size = 0, len(rest)
        while size >= at + head:
            stream, length = unpack(rest, at)
            end = at + head + length
            if size < end:
                break
            if stream == SYSTEM_ERROR:
                yield frames
                raise Failed(rest[at + head : end].decode(errors="replace"))
            frames.append((stream, rest[at + head : end]))
            at = end
        rest = rest[at:]
        yield frames
    if rest:
        raise Failed("the connection was interrupted, so the output is incomplete")


def split_lines(source: http.client.HTTPResponse) -> Iterator[tuple[int, bytes]]:
    """Unlike iterating over the response, this raises if it is truncated."""
    return chain.from_iterable(_read_lines(source))


def _read_lines(source: http.client.HTTPResponse) -> Iterator[Batch]:
    rest = b""
    while data := source.read1(READ_SIZE):
        *lines, rest = (rest + data).split(b"\n")
        yield [(1, line + b"\n") for line in lines]
    if rest:
        yield [(1, rest)]


def _put(stream: int, data: bytes) -> None:
    output = (sys.stderr if stream == 2 else sys.stdout).buffer
    output.write(data)
    output.flush()


def add_process_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("-u", "--user", default="", metavar="USER", help="user name or UID")
    command.add_argument("-w", "--workdir", default="", metavar="PATH", help="working directory")
    command.add_argument(
        "-e", "--env", action="append", metavar="NAME=VALUE", help="set a variable; may be repeated"
    )
    command.add_argument("-T", "--no-tty", action="store_true", help="do not allocate a TTY")
    command.add_argument("-i", "--interactive", action="store_true", help="pass on the input (the default)")
    command.add_argument(
        "-t", "--tty", action="store_true", help="allocate a TTY on a terminal (the default)"
    )


def register(commands: Any) -> None:
    command = add_command(commands, "exec", "run a command in a task on any node", execute)
    command.add_argument(
        "task",
        metavar="TASK",
        nargs="?",
        help='a task\'s name or id; "web" is any task of the service web, "web.2" its second',
    )
    command.add_argument(
        "words", metavar="COMMAND", nargs=argparse.REMAINDER, help="the command and its arguments"
    )
    add_process_options(command)
    change = command.add_mutually_exclusive_group()
    change.add_argument(
        "--allow", action="store_true", help="enable exec for the swarm (disabled by default)"
    )
    change.add_argument("--forbid", action="store_true", help="disable exec for the swarm")

    command = add_command(commands, "logs", "show the logs of the project, of services or of a task", logs)
    command.add_argument(
        "task",
        metavar="TASK",
        nargs="*",
        help='services such as "web", or one task: "web.2" or an id (default: all services of the project)',
    )
    add_log_options(command)


def add_log_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("-f", "--follow", action="store_true", help="follow log output")
    command.add_argument(
        "-n", "--tail", default="all", metavar="LINES", help="number of lines from the end of each log"
    )
    command.add_argument("-t", "--timestamps", action="store_true", help="show timestamps")
    command.add_argument(
        "--since",
        default="",
        metavar="TIME",
        help="show logs since a timestamp (2026-01-31T12:00:00Z) or relative time (10m)",
    )
    command.add_argument("--until", default="", metavar="TIME", help="show logs before this time")
