"""Which function carries out each of this feature's commands on the leader."""

from __future__ import annotations

from functools import partial

from swarm_agent.access.api import identity_writes, policy_writes
from swarm_agent.core.api.extensions import CommandHandlers
from swarm_agent.core.objects import commands


def build_commands(list_violations: policy_writes.PolicyCheck) -> CommandHandlers:
    """``list_violations`` checks a new policy against what other features know of its stack."""
    return {
        commands.SetIdentity: identity_writes.set_,
        commands.RemoveIdentity: identity_writes.remove,
        commands.WithdrawIdentity: identity_writes.withdraw,
        commands.ConfirmKey: identity_writes.confirm,
        commands.RevokeKeys: identity_writes.revoke,
        commands.IssueCertificate: identity_writes.issue,
        commands.SetPolicies: partial(policy_writes.set_, list_violations=list_violations),
    }
