"""Which function carries out each of this feature's commands on the leader."""

from __future__ import annotations

from swarm_agent.core.api.extensions import CommandHandlers, QuestionHandlers
from swarm_agent.core.objects import commands
from swarm_agent.diagnostics.api import examination, mute_writes, notification_writes, port_probes, why

QUESTIONS: QuestionHandlers = {
    commands.ExplainService: why.explain,
}
COMMANDS: CommandHandlers = {
    commands.Examine: examination.examine,
    commands.TraceRequest: examination.trace,
    commands.ProbePorts: port_probes.probe,
    commands.MuteFinding: mute_writes.mute,
    commands.UnmuteFinding: mute_writes.unmute,
    commands.ConfigureNotifications: notification_writes.configure,
    commands.SendTestNotification: notification_writes.send_test,
    commands.SilenceNotifications: notification_writes.silence,
}
