"""The API routes of identities and stack policies."""

from __future__ import annotations

from swarm_agent.core.api.routing import ADMIN, LEADER, MANAGER, VIEWER, ManagerModule, route

identities = ManagerModule("access.api.identities")
policies = ManagerModule("access.api.policies")

ROUTES = (
    route(MANAGER, VIEWER, "GET /swarm-agent/identities", identities.list_,
          "List identities; a viewer or deployer sees only itself", [identities.IdentityView]),
    route(LEADER, ADMIN, "POST /swarm-agent/identities/{id}", identities.parse_set,
          "Create or change an identity", identities.IdentityChangedView, takes=identities.IdentityRequest,
          dry_run=True),
    route(LEADER, ADMIN, "DELETE /swarm-agent/identities/{id}", identities.parse_remove,
          "Remove an identity and revoke its keys", identities.IdentityChangedView, dry_run=True),
    route(LEADER, ADMIN, "POST /swarm-agent/identities/{id}/revoke", identities.parse_revoke,
          "Revoke keys of an identity", identities.IdentityChangedView, takes=identities.RevokeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/identities/{id}/withdraw", identities.parse_withdraw,
          "End an owner's declaration of an identity; the last one suspends it",
          identities.IdentityChangedView, takes=identities.WithdrawRequest, dry_run=True),
    route(LEADER, ADMIN, "POST /swarm-agent/identities/{id}/confirm", identities.parse_confirm,
          "Confirm a key after a recovery", identities.IdentityChangedView, takes=identities.ConfirmRequest,
          dry_run=True),
    route(MANAGER, ADMIN, "POST /swarm-agent/identities/{id}/certificates", identities.issue,
          "Issue a client certificate", identities.ClientCertificateView,
          takes=identities.ClientCertificateRequest, status=201),
    route(MANAGER, VIEWER, "GET /swarm-agent/policies", policies.list_,
          "List stack policies, with the use of their quotas", [policies.PolicyView]),
    route(LEADER, ADMIN, "POST /swarm-agent/policies", policies.parse_set,
          "Set or remove stack policies", policies.PoliciesChangedView, takes=policies.PoliciesRequest,
          dry_run=True),
)  # fmt: skip
