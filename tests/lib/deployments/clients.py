"""The real swarmctl and the real modules, run in this process against a simulated swarm."""

from __future__ import annotations

import contextlib
import functools
import importlib
import inspect
import io
import json
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest import mock

from swarm_agent import cli
from tests.lib.ansible_modules import COLLECTIONS, run_module
from tests.lib.deployments.stories import GLOBAL, JOB, NAMES, WORKER, Service, Services, Story
from tests.lib.deployments.swarm import CONSTRAINTS, DATA, HOSTS, LOCALTIME, PREFIX, STACK, Json, Swarm

PLUGINS = "ansible_collections.swarm.cluster.plugins"
POLL_S = 2.0  # clients poll at most this often, which saves much of a story's CPU time
TIMEOUT_S = 120
_MONOTONIC, _SLEEP = time.monotonic, time.sleep
_running: list[Swarmctl] = []


class Result(NamedTuple):
    is_ok: bool
    text: str  # all that the user reads
    changes: frozenset[tuple[str, str]] = frozenset()  # of a plan: each action, with its service
    held: frozenset[tuple[str, str]] | None = None  # likewise, what swarmctl's partial plan holds back
    code: int | None = None  # of swarmctl


def _monotonic() -> float:
    return _running[-1].swarm.sim.loop.time() if _running else _MONOTONIC()


def _sleep(seconds: float) -> None:
    (_running[-1].pause if _running else _SLEEP)(seconds)


@functools.cache
def _list_clock_defaults() -> list[tuple[Any, str, Any]]:
    """Return the clients' functions that have the real clock as a default, with their new defaults."""
    if COLLECTIONS not in sys.path:
        sys.path.insert(0, COLLECTIONS)
    for name in ("swarm_agent.cli.stacks.commands", f"{PLUGINS}.modules.swarm_workloads"):
        importlib.import_module(name)
    virtual = {id(_MONOTONIC): _monotonic, id(_SLEEP): _sleep}
    modules = [one for name, one in sys.modules.items() if name.startswith(("swarm_agent.cli", PLUGINS))]
    found = []
    for function in {one for module in modules for one in vars(module).values() if inspect.isfunction(one)}:
        defaults, named = function.__defaults__ or (), function.__kwdefaults__ or {}
        if virtual.keys() & map(id, defaults):
            found.append((function, "__defaults__", tuple(virtual.get(id(one), one) for one in defaults)))
        if virtual.keys() & map(id, named.values()):
            found.append((function, "__kwdefaults__", {k: virtual.get(id(v), v) for k, v in named.items()}))
    return found


def _build_deploy(name: str, service: Service, story: Story, labels: Json) -> Json:
    deploy: Json = {"labels": labels, "restart_policy": {"delay": "1s"}}
    mode = {GLOBAL: "global", JOB: "replicated-job"}.get(name)
    deploy |= {"mode": mode} if mode else {"replicas": service.replicas}
    if condition := {JOB: "none", WORKER: "on-failure"}.get(name):
        deploy["restart_policy"]["condition"] = condition
    if name in (GLOBAL, WORKER):  # a task without a node then fails before the client's timeout
        labels["swarm-agent.update.progress-deadline"] = "30s"
    # The data on lost nodes has a judge of its own.
    if place := "manager" * story.workers if name in (*NAMES, JOB) else service.place:
        deploy["placement"] = {"constraints": [CONSTRAINTS[place]]}
    if service.order:
        deploy["update_config"] = {"order": service.order}
    return deploy


def build_service(name: str, service: Service, story: Story) -> Json:
    """Return a service of a Compose file."""
    labels = {HOSTS: service.host, "swarm-agent.http.port": "8000"} if service.host else {}
    if service.has_token:
        labels["swarm-agent.secret.token"] = "track"
    volumes = [f"{service.volume}:{DATA}"] if service.volume else []
    if service.has_localtime:  # a policy allows only read-only host paths
        volumes.append(f"{LOCALTIME}:{LOCALTIME}{':ro' * story.has_policy}")
    return {
        "image": service.image,
        "environment": {"RELEASE": str(service.release)},
        "ports": [f"{service.port}:80"] if service.port else [],
        "volumes": volumes,
        "secrets": ["password"] * bool(service.password) + ["token"] * service.has_token,
        "deploy": _build_deploy(name, service, story, labels),
    }


def build_entry(name: str, service: Service, story: Story) -> Json:
    """Return the same service as an entry of ``swarm_services``."""
    compose = build_service(name, service, story)
    mounts = [{"type": "volume", "source": PREFIX + service.volume, "target": DATA}] if service.volume else []
    if service.has_localtime:
        mounts.append({"type": "bind", "source": LOCALTIME, "target": LOCALTIME})
    defaults = {"swarm-agent.defaults": "recommended"} if story.is_recommended else {}
    return {
        "name": PREFIX + name,
        "image": service.image,
        "resolve_image": "never",
        "wait_timeout": TIMEOUT_S,
        **{
            key: value for key, value in compose["deploy"].items() if key in ("mode", "replicas", "placement")
        },
        "env": compose["environment"],
        "labels": compose["deploy"]["labels"] | defaults,
        "publish": [{"published_port": service.port, "target_port": 80}] if service.port else [],
        "mounts": mounts,
        "secrets": [{"secret_name": secret} for secret in compose["secrets"]],
        "restart_config": compose["deploy"]["restart_policy"],
        **({"update_config": {"order": service.order}} if service.order else {}),
    }


def _parse_changes(lines: list[str]) -> frozenset[tuple[str, str]]:
    return frozenset(re.findall(rf"(create|update|remove) service {PREFIX}(\w+)", "\n".join(lines)))


class Swarmctl:
    """One way to deploy. ``meanwhile`` happens during the client's next pause."""

    name = "swarmctl"
    is_stack = True
    must_adopt = False  # swarmctl has created a service, which the lists change only with that option

    def __init__(self, swarm: Swarm, folder: Path) -> None:
        self.swarm, self.folder = swarm, folder
        self.file = str(folder / "compose.yaml")
        self.socket = str(folder / "unused")
        self.services: Services = {}
        self.meanwhile: Callable[[], None] | None = None

    @contextlib.contextmanager
    def connect(self, open_socket: Callable[[Any], None] | None = None) -> Iterator[None]:
        """Replace the clients' clocks, and their sockets or, without ``open_socket``, all their HTTP."""

        def exchange(method: str, target: str, body: bytes | None, headers: Json) -> tuple[Any, bytes]:
            status, content = self.swarm.exchange(method, target, body, headers.get("Swarm-Client", ""))
            return SimpleNamespace(status=status, getheader=lambda _name: None), content

        replaced = {
            "time.monotonic": _monotonic,
            "time.sleep": _sleep,
            "asyncio.to_thread": _call_without_thread,
            "ansible.module_utils.basic.AnsibleModule.log": lambda *_a, **_k: None,
            "sys.stdin": io.StringIO(),
        }
        if open_socket is None:
            replaced |= {
                "swarm_agent.cli.client.send_request": lambda _, line, *rest, **_k: exchange(
                    *line, *rest[:2]
                ),
                f"{PLUGINS}.module_utils._client.Client.exchange": lambda _, *request: exchange(*request),
            }
        else:
            names = (
                "swarm_agent.cli.client.ApiConnection",
                f"{PLUGINS}.module_utils._client._UnixConnection",
            )
            replaced |= {f"{name}.connect": lambda one: open_socket(one) for name in names}  # noqa: PLW0108 - a method
        with contextlib.ExitStack() as stack:
            for function, name, defaults in _list_clock_defaults():
                stack.callback(setattr, function, name, getattr(function, name))
                setattr(function, name, defaults)
            for name, value in replaced.items():
                stack.enter_context(mock.patch(name, value))
            stack.enter_context(mock.patch.dict(os.environ, {"HOME": str(self.folder)}, clear=True))
            stack.enter_context(contextlib.chdir(self.folder))
            _running.append(self)
            stack.callback(_running.pop)
            yield

    def pause(self, seconds: float) -> None:
        self.swarm.sleep(max(seconds, POLL_S))
        action, self.meanwhile = self.meanwhile, None
        if action:
            action()

    def run_command(self, *words: str) -> tuple[Result, str]:
        """Also return the standard output."""
        out, err, code = io.StringIO(), io.StringIO(), 0
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            try:
                cli.main(["--socket", self.socket, *words])
            except SystemExit as end:
                code = end.code
        return Result(not code, out.getvalue() + err.getvalue(), code=code or 0), out.getvalue()

    def run_module(self, name: str, /, **options: Any) -> Result:
        with contextlib.redirect_stdout(io.StringIO()) as out:
            capture = SimpleNamespace(readouterr=lambda: SimpleNamespace(out=out.getvalue()))
            result = run_module(capture, self.socket, name, **options)
        changes = result.get("changes", [])
        if f"create stack {STACK}" in changes:
            names = options["stacks"][0]["only"] or self.services
            changes = [f"create service {PREFIX}{name}" for name in names]
        text = "\n".join(
            [*changes, *(f"warning: {one}" for one in result["warnings"]), result.get("msg", "")]
        )
        return Result(not result.get("failed"), text, _parse_changes(changes))

    def write_files(self, services: Services) -> None:
        self.services, story = services, self.swarm.story
        project: Json = {
            "services": {name: build_service(name, one, story) for name, one in services.items()},
            "volumes": {one.volume: {} for one in services.values() if one.volume},
            "secrets": {"token": {"external": True}},
        }
        if password := max(one.password for one in services.values()):
            project["secrets"]["password"] = {"file": "./password.txt"}
            (self.folder / "password.txt").write_text(password)
        if story.is_recommended:
            project["x-swarm-defaults"] = "recommended"
        Path(self.file).write_text(json.dumps(project))

    def deploy(self, *, prune: bool, is_guarded: bool, is_plan: bool = False, only: str = "") -> Result:
        words = ["-c", self.file, "--resolve-image", "never", *["--prune"] * prune, STACK]
        words += ["--only", only] * bool(only)
        if not is_plan:
            guard = ["--rollback-on-failure"] * is_guarded
            return self.run_command("stack", "deploy", "--timeout", str(TIMEOUT_S), *guard, *words)[0]
        result, out = self.run_command("stack", "plan", "--json", *words)
        if not result.is_ok:
            return result
        plan = json.loads(out)
        if only:
            held = [f"{action} service {name}" for name, action in plan["HeldChanges"].items()]
            result = result._replace(held=_parse_changes(held))
        return result._replace(
            changes=_parse_changes(["{Action} {Kind} {Name}".format(**c) for c in plan["Changes"]])
        )

    def roll_back(self, number: int) -> Result:
        """Only swarmctl chooses the deployment itself, which 0 asks for."""
        words = ["--to", str(number)] if number else []
        return self.run_command("stack", "rollback", "--timeout", str(TIMEOUT_S), *words, STACK)[0]

    def set_token(self, text: str) -> Result:
        (self.folder / "token.txt").write_text(text)
        return self.run_command("secret", "set", "--create", "token", str(self.folder / "token.txt"))[0]

    def control(self, action: str, name: str, count: int = 0) -> Result:
        """Stop, start, restart or scale a service."""
        force = ["--force"] * (action in ("stop", "restart"))
        target = f"{PREFIX}{name}={count}" if action == "scale" else PREFIX + name
        stack = ["--stack", STACK] * self.is_stack
        return self.run_command(action, "--timeout", str(TIMEOUT_S), *force, *stack, target)[0]


class StackModule(Swarmctl):
    name = "swarm_stack"

    def build_options(self, *, prune: bool, is_guarded: bool, only: str) -> Json:
        options = {"name": STACK, "compose": [self.file], "resolve_image": "never", "wait_timeout": TIMEOUT_S}
        return {
            **options,
            "prune": prune,
            "rollback_on_failure": is_guarded,
            "only": [only] if only else None,
        }

    def deploy(self, *, prune: bool, is_guarded: bool, is_plan: bool = False, only: str = "") -> Result:
        options = self.build_options(prune=prune, is_guarded=is_guarded, only=only)
        return self.run_module("swarm_stack", check=is_plan, **options)

    def roll_back(self, number: int) -> Result:
        if not number:
            return super().roll_back(number)
        options = {"state": "rolled_back", "deployment": number, "wait_timeout": TIMEOUT_S}
        return self.run_module("swarm_stack", name=STACK, **options)

    def set_token(self, text: str) -> Result:
        return self.run_module("swarm_secret", name="token", data=text)

    def control(self, action: str, name: str, count: int = 0) -> Result:
        if not self.is_stack:
            return super().control(action, name, count)
        options = {
            "stop": {"state": "stopped", "force": True},
            "start": {"state": "started"},
            "restart": {"state": "restarted", "force": True},
            "scale": {"state": "started", "scale": {name: count}},
        }[action]
        return self.run_module("swarm_stack", name=STACK, services=[name], wait_timeout=TIMEOUT_S, **options)


class ListedStack(StackModule):
    name = "swarm_stacks"

    def deploy(self, *, prune: bool, is_guarded: bool, is_plan: bool = False, only: str = "") -> Result:
        prunes_all = bool(prune or only) and self.swarm.story.prunes_all_lists
        entry = self.build_options(prune=prune and not prunes_all, is_guarded=is_guarded, only=only)
        entry |= {"adopt": True} if self.must_adopt else {}
        options = {"owner": "inventory", "stacks": [entry], "prune": prunes_all}
        return self.run_module("swarm_workloads", check=is_plan, **options)


class ListedServices(StackModule):
    """The same services without a stack, and so without rollbacks."""

    name = "swarm_services"
    is_stack = False

    def deploy(self, *, prune: bool, is_guarded: bool, is_plan: bool = False, only: str = "") -> Result:
        password = max(one.password for one in self.services.values())
        return self.run_module(
            "swarm_workloads",
            check=is_plan,
            owner="inventory",
            prune=prune,
            secrets=[{"name": "password", "data": password}] if password else [],
            services=[build_entry(name, one, self.swarm.story) for name, one in self.services.items()],
        )


async def _call_without_thread(function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    return function(*arguments, **options)


WAYS = (Swarmctl, StackModule, ListedStack, ListedServices)
