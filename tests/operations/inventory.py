"""What the user's inventory has: its hosts, the stack's policy and the workloads. Pure."""

from devtools.hosts.readme import REGISTRY
from tests.getting_started.world import DOMAIN

STATUS_HOST = "status.internal"
STATUS_REPLICAS = 2
POLICY = {
    "images": [f"{REGISTRY}/postgres"],
    "hosts": [DOMAIN],
    "secrets": ["token"],
    "backup_targets": ["offsite"],
    "labels": {"swarm-agent.volume.*": "*"},
}


def format_inventory_command(managers, workers, file):
    """Return the command that writes an inventory with these host names. The managers are proxy hosts."""
    lines = ["'[managers]'", *managers, "'[workers]'", *workers, "'[swarm_proxies:children]'", "managers"]
    return f"printf '%s\\n' {' '.join(lines)} >{file}"


def build_lists(page):
    """Return the variables that declare a status page. Without one, the lists are empty and prune it."""
    lists = {"swarm_networks": [], "swarm_secrets": [], "swarm_services": []}
    if page:
        service = {
            "name": "status",
            "image": f"{REGISTRY}/echo:latest",
            "args": ["web", page.version, "8080"],
            "replicas": STATUS_REPLICAS,
            "networks": ["status"],
            "secrets": [{"secret_name": "status-token"}],
            "update_config": {"order": "start-first"},
            "labels": {"swarm-agent.http.hosts": STATUS_HOST, "swarm-agent.http.port": "8080"},
        }
        lists = {
            "swarm_networks": [{"name": "status"}],
            "swarm_secrets": [{"name": "status-token", "data": page.token}],
            "swarm_services": [service],
        }
    return {"swarm_prune_workloads": True, **lists}


def build_later_variables(state):
    """Return the variables that operations have added since the installation."""
    added = {"swarm_defaults": state.swarm_defaults} if state.swarm_defaults else {}
    if state.allows_group:
        labels = POLICY["labels"] | {"swarm-agent.standby-group": "notes"}
        added["swarm_stack_policies"] = {"notes": POLICY | {"labels": labels}}
    return added | (build_lists(state.expected.status) if state.has_lists else {})
