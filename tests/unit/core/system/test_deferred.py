import asyncio
import re
import subprocess
import sys

from swarm_agent.core.system.deferred import import_manager_code
from swarm_agent.daemon import build_extensions
from swarm_agent.wiring.environment import FeatureEnvironment

MANAGER_CODE = re.compile(
    r"swarm_agent\.(core\.(manager|control|dispatcher|raft|api\.leader)"
    r"|(\w+|data\.backups)\.(leader|control|api\.(commands|\w+_writes))"
    r"|stacks\.(compose|deployments|planning)"
    r"|data\.(map|operations|placement|failover|departures|host_names)"
    r"|data\.backups\.restore|diagnostics\.(findings|views|dashboard))\b|yaml"
)


def test_worker_imports_no_manager_code():
    script = (
        "import sys, swarm_agent.daemon, swarm_agent.diagnostics.metrics.usage_metrics; print(*sys.modules)"
    )
    modules = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert "swarm_agent.core.agent.tasks.worker" in modules
    assert list(filter(MANAGER_CODE.match, modules)) == []


def test_manager_modules_exist_and_count_as_manager_code():
    """After a move of packages, the pattern could match nothing."""
    asyncio.run(import_manager_code(build_extensions(FeatureEnvironment()).manager_modules))
    packages = {name.split(".")[1] for name in sys.modules if "." in name and MANAGER_CODE.match(name)}
    assert packages >= {"core", "stacks", "data", "https", "images", "access", "diagnostics"}
    assert MANAGER_CODE.match("swarm_agent.data.backups.control")
    assert "swarm_agent.data.backups.control" in sys.modules
