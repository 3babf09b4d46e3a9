"""Ubuntu 22.04, imitated: only Python 3.10, ufw, and Docker's apt repository."""

import pytest

from devtools.hosts.acceptance import PORT
from devtools.hosts.shell import Failure

KIND = "ubuntu22"
AGENT_PYTHON = "readlink /proc/$(systemctl show --property=MainPID --value swarm-agent)/exe"
ENGINE_VERSION = "dpkg-query --show --showformat='${Version}' docker-ce"
PENDING = "apt-get --simulate upgrade"

pytestmark = [pytest.mark.part("platforms"), pytest.mark.xdist_group("portable-python")]


def test_ubuntu_22_runs_a_swarm(acceptance):
    ssh = acceptance.ssh
    assert ssh(1, "ls /usr/bin/python3.*") == "/usr/bin/python3.10"
    acceptance.variables["swarm_engine_version"] = "28.0.1"

    # The test repository's key is not Docker's.
    with pytest.raises(Failure, match="did not match"):
        acceptance.play("site.yml", swarm_engine_repository_key_sha256="")
    assert not ssh(1, "find /etc/apt -name 'swarm-agent*'")

    acceptance.install()
    python = ssh(1, AGENT_PYTHON)
    assert python.startswith("/opt/swarm-agent/")
    assert python.endswith("/python/bin/python3.15")
    count_authorities = "import ssl; print(len(ssl.create_default_context().get_ca_certs()))"
    assert int(ssh(1, f"{python} -c '{count_authorities}'")) > 100
    assert ssh(1, ENGINE_VERSION).startswith("5:28.0.1-")
    assert "docker-ce" not in ssh(1, PENDING)

    del acceptance.variables["swarm_engine_version"]
    acceptance.play("playbooks/upgrade.yml")
    assert [ssh(number, ENGINE_VERSION)[:9] for number in acceptance.numbers] == ["5:28.5.2-"] * 2

    for number in acceptance.numbers:
        ssh(number, f"ufw allow {PORT}/tcp")
    acceptance.deploy()
    acceptance.check_service()
    # Another Python must not move the agent.
    ssh(1, "cp /usr/libexec/platform-python /usr/bin/python3.11 && ln -sf python3.11 /usr/bin/python3")
    acceptance.check_second_run()
    assert ssh(1, AGENT_PYTHON) == python

    acceptance.reset()
    assert "(5:29.0.0-" in ssh(1, PENDING)
