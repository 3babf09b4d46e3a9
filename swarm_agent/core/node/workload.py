"""Builds what a node runs for the leader: tasks, attachments and samples of their usage."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from swarm_agent.core.agent.attached.attachment_client import AttachmentClient
from swarm_agent.core.agent.attached.attachment_watcher import create_watcher
from swarm_agent.core.agent.network_applier import NetworkApplier
from swarm_agent.core.agent.session.session import SessionAgent
from swarm_agent.core.agent.tasks.extensions import TaskHook
from swarm_agent.core.agent.tasks.lease import Lease
from swarm_agent.core.agent.tasks.worker import Worker
from swarm_agent.core.agent.usage.usage_sampler import UsageSampler
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.describer import NodeDescriber
from swarm_agent.core.node.leader_calls import LeaderCalls
from swarm_agent.core.node.state import NodeStateFiles, read_stopped_tasks


class Workload:
    def __init__(
        self,
        context: NodeContext,
        node_files: NodeStateFiles,
        session: SessionAgent,
        leader: LeaderCalls,
        views: NetworkApplier,
        describer: NodeDescriber,
        hooks: Iterable[TaskHook],
        handle_write_error: Callable[[OSError], bool],
    ) -> None:
        config, environment = context.config, context.environment
        engine, network = context.engine, context.network
        self.containers = environment.containers(engine)
        client = AttachmentClient(node_files.membership.node_id, leader.attach, lambda: views.done)
        self.attachments = create_watcher(
            client, engine, network, node_files.state_dir, environment.write_state
        )
        self.worker = Worker(
            node_files.membership.node_id,
            engine,
            network,
            session.report,
            environment.files,
            environment.now,
            Lease(self.containers, environment.guard(config.engine_socket), environment.boottime),
            describer.health,
            self.containers,
            hooks,
            environment.port_is_free,
            environment.connections,
            handle_write_error,
            node_files.membership.cluster_id,
            views.engine_changed,
            self.attachments.poke,
            context.task_socket,
            environment.activity,
        )
        self.worker.must_halt = read_stopped_tasks(node_files.state_dir).__contains__
        self.usage = UsageSampler(
            environment.usage(engine), self.worker.runners.values, session.report_usage, environment.now
        )
