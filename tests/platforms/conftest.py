import ipaddress
import shutil

import pytest

from devtools.hosts import engine, registry
from devtools.hosts.acceptance import Acceptance
from devtools.hosts.hosts import REGISTRY_NAME, ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.image import Kind


@pytest.fixture
def acceptance(request):
    """A manager and a worker of the module's ``KIND``, without an engine and with closed firewalls.

    ``KIND`` may map the hosts' numbers to their kinds.
    Parametrize indirectly with the hosts' numbers to get only the manager.
    """
    kind, numbers = request.module.KIND, getattr(request, "param", (1, 2))
    kinds = kind if isinstance(kind, dict) else dict.fromkeys(numbers, kind)
    subnet, logs = (
        ipaddress.IPv4Network(TEST_SUBNET),
        ROOT / ".cache" / "logs" / kinds[1] / request.node.originalname,
    )
    hosts = HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX)
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    hosts.down()
    try:
        hosts.up(numbers, kinds={number: Kind.parse(name) for number, name in kinds.items()})
        inventory = hosts.write_inventory(numbers[:1], numbers[1:]).parent
        (inventory / "host_vars").mkdir()
        variables = {
            "swarm_agent_open_ports": True,
            "swarm_engine_repository_url": "http://127.0.0.1:8099/docker",
            "swarm_engine_repository_key_sha256": hosts.ssh(1, "sha256sum /srv/mirror/gpg").split()[0],
        }
        image = f"{REGISTRY_NAME}:{registry.OPEN_PORT}/echo"
        yield Acceptance(hosts, inventory, numbers, image, logs, variables)
        for number in numbers:
            (logs / f"{hosts.name(number)}.log").write_text(hosts.ssh(number, "journalctl", check=False))
    finally:
        hosts.down()
