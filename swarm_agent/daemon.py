"""The process: connects the core with the features, and runs it until it is stopped."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gc
import getpass
import hashlib
import logging
import random
import secrets
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.config import (
    DEFAULT_PATH,
    AgentConfig,
    check_devices,
    parse_config,
    read_config,
    states_obey_firewall,
)
from swarm_agent.core.daemon import Daemon
from swarm_agent.core.extensions import Extensions
from swarm_agent.core.network.host.firewall_gate import close_for_shutdown
from swarm_agent.core.network.host.reconciler import HostNetwork
from swarm_agent.core.network.model.contract import NodeNetwork
from swarm_agent.core.network.state_files import StateFiles
from swarm_agent.core.node import shutdown
from swarm_agent.core.node.membership import load_membership
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import (
    InvalidSpec,
    ReleaseTooOld,
    SwarmError,
)
from swarm_agent.core.rpc.poller import start_poller
from swarm_agent.core.store import CannotApply
from swarm_agent.core.system import heap, service_manager, slowness, ticks
from swarm_agent.core.system.event_loops import create_event_loop
from swarm_agent.core.system.log_format import set_up_logging
from swarm_agent.core.system.service_manager import extend_timeout, is_host_stopping, notify
from swarm_agent.core.system.threads import TolerantThreadPool
from swarm_agent.version import compute_version
from swarm_agent.wiring.api import API
from swarm_agent.wiring.environment import FeatureEnvironment
from swarm_agent.wiring.node import LISTENERS, MONITORS, list_node_parts
from swarm_agent.wiring.stored_forms import STORED_FORMS

if TYPE_CHECKING:
    from swarm_agent.core.manager.extensions import ManagerExtensions

log = logging.getLogger(__name__)

STOP_MARGIN_S = 60.0  # to kill the remaining tasks and to stop the agent itself

MakeNetwork = Callable[[AgentConfig, EngineClient], NodeNetwork]


def build_extensions(environment: FeatureEnvironment) -> Extensions:
    """Return what all features add to the core."""

    def load_manager() -> ManagerExtensions:
        from swarm_agent.wiring.manager import build_manager_extensions  # noqa: PLC0415 - not on workers

        return build_manager_extensions(environment)

    return Extensions(
        node_parts=list_node_parts(environment),
        listeners=LISTENERS,
        monitors=MONITORS,
        load_manager=load_manager,
        manager_modules=(
            *API.routes.list_manager_modules(),
            "diagnostics.metrics.manager_metrics",
            "wiring.manager_api",
            "wiring.manager",
        ),
        api=API,
        stored_forms=STORED_FORMS,
    )


class _EngineForNetwork:
    """Adapts the engine client to the interface that ``network`` needs."""

    def __init__(self, engine: EngineClient) -> None:
        self._engine = engine

    async def request(self, method: str, path: str, body: object = None) -> tuple[int, object]:
        answer = await self._engine.answer(method, path, body=body)
        return answer.status, answer.json()


def make_host_network(config: AgentConfig, engine: EngineClient) -> NodeNetwork:
    """The network of this host, as opposed to a test double."""
    ports = (config.join_port, config.rpc_port, config.raft_port)
    journal = StateFiles(Path(config.state_dir) / "net")
    return HostNetwork(
        _EngineForNetwork(engine),
        journal,
        control_ports=ports,
        forward_ipv6=config.forward_ipv6,
        wireguard_port=config.wireguard_port,
        source_guard=config.source_guard,
        obey_firewall=config.obey_firewall,
    )


# --- the process -------------------------------------------------------------------------------------------------------
async def run(config: AgentConfig, make_network: MakeNetwork) -> None:
    """Run the daemon until SIGTERM or SIGINT."""
    loop = asyncio.get_running_loop()
    loop.set_default_executor(TolerantThreadPool(thread_name_prefix="asyncio"))
    ended = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, ended.set)
    start_poller()
    slowness.start()
    ticks.start()
    engine = EngineClient(config.engine_socket)
    rng = random.Random(secrets.randbits(128))
    daemon = Daemon(config, engine, make_network(config, engine), rng, build_extensions(FeatureEnvironment()))
    await daemon.start()
    watchdog = asyncio.create_task(service_manager.ping_watchdog())
    trimming = asyncio.create_task(heap.trim_periodically())
    log.info("swarm-agent %s is serving %s", compute_version(), config.socket)
    notify("READY=1")
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 20, 20)
    await ended.wait()
    notify("STOPPING=1")
    trimming.cancel()
    host_stops = await is_host_stopping()
    if host_stops:
        extend_timeout(shutdown.LIMIT_S + shutdown.DELAY_S + STOP_MARGIN_S)
        await daemon.stop_tasks()
    else:
        log.info("stopping; containers keep running")
    watchdog.cancel()
    try:
        await daemon.stop(pausing=not host_stops)
    finally:
        if host_stops:  # last, or a repair would undo it
            await asyncio.to_thread(close_for_shutdown)


def keep_firewall_bypass(config: AgentConfig, text: str) -> AgentConfig:
    """Turn ``obey_firewall`` off by default on a member of an earlier release: an upgrade closes no port."""
    with contextlib.suppress(InvalidSpec, OSError):  # the daemon's start reports an unreadable membership
        directory, convert = Path(config.state_dir), STORED_FORMS.convert_membership
        membership = None if states_obey_firewall(text) else load_membership(directory, convert)
        if membership is not None and not membership.obeys_firewall:
            return msgspec.structs.replace(config, obey_firewall=False)
    return config


def _check_pin(config: AgentConfig) -> None:
    """Stop a manager whose pin is too low before any file changes. A worker has no state that it protects."""
    if config.feature_level is None:
        return
    with contextlib.suppress(InvalidSpec, OSError):  # the daemon's start reports an unreadable membership
        membership = load_membership(Path(config.state_dir), STORED_FORMS.convert_membership)
        if membership is not None and membership.role == "manager":
            features.check_pin(config.feature_level)


def _report_state(config: AgentConfig) -> None:
    from swarm_agent.core.node.state_check import check_state  # noqa: PLC0415

    def read_unlock_key() -> str:
        return getpass.getpass("Unlock key: ") if sys.stdin.isatty() else sys.stdin.readline()

    try:
        report = check_state(config, build_extensions(FeatureEnvironment()), read_unlock_key)
    except (SwarmError, CannotApply, OSError, ValueError) as err:
        sys.exit(f"swarm-agent: cannot read {config.state_dir}: {err}")
    sys.stdout.write(msgspec.json.encode(report).decode() + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="swarm-agent", description="A self-healing cluster of Docker Engines."
    )
    parser.add_argument(
        "--config", type=Path, help=f"configuration file (default: {DEFAULT_PATH}, if it exists)"
    )
    parser.add_argument("--version", action="version", version=f"swarm-agent {compute_version()}")
    parser.add_argument(
        "--check-state",
        action="store_true",
        help="check that this version can read the configuration and the state, print a JSON summary and exit; "
        "with autolock, pass the unlock key on standard input",
    )
    arguments = parser.parse_args()
    path = arguments.config or DEFAULT_PATH
    try:
        text = read_config(path, STORED_FORMS.recode_config, must_exist=arguments.config is not None)
        config = parse_config(path, text, STORED_FORMS.convert_config)
        _check_pin(config)
        if arguments.check_state:
            _report_state(config)
            return
        check_devices(config)
        config = keep_firewall_bypass(config, text)
    except (InvalidSpec, ReleaseTooOld) as err:
        sys.exit(f"swarm-agent: {err}")
    # `systemctl status` shows this digest, so that one can check whether this process has read the current file.
    notify(f"STATUS=configuration {hashlib.sha256(text.encode()).hexdigest()}")
    set_up_logging(config.log_level, config.log_format)
    heap.share_between_threads()
    heap.reuse_buffers()
    sys.setswitchinterval(0.0005)
    try:
        with asyncio.Runner(loop_factory=create_event_loop) as runner:
            runner.run(run(config, make_host_network))
    except (SwarmError, OSError, ValueError) as err:
        sys.exit(f"swarm-agent: {err}")


if __name__ == "__main__":
    main()
