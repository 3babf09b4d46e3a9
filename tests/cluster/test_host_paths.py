"""A host directory and a device of a Compose file, in a real container."""

import json

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SHELL
from tests.cluster.test_contents import container, inside, lab  # noqa: F401

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]


def test_directory_is_created_once_and_the_device_is_mapped(lab, tmp_path):  # noqa: F811
    data, file = tmp_path / "disk/db", tmp_path / "compose.yaml"

    lab[1].docker("tag", SHELL, "localhost/shell:1")

    def deploy(release):
        service = {
            "image": "localhost/shell:1",
            "command": ["sh", "-c", f"echo {release} >>/data/rows; exec sleep 999"],
            "stop_grace_period": "0s",
            "volumes": [f"{data}:/data"],
            "devices": ["/dev/zero:/dev/stick:r"],
        }
        file.write_text(json.dumps({"services": {"db": service}}))
        result = lab[1].run_ctl("stack", "deploy", "-c", str(file), "--resolve-image", "never", "shop")
        return result.returncode, result.stdout + result.stderr

    code, output = deploy(1)
    assert code == 0, output
    numbers = inside(lab, container(lab, "shop_db"), "busybox", "stat", "-c", "%t:%T", "/dev/stick")
    assert numbers.strip() == "1:5"
    moved = data.rename(tmp_path / "away")
    code, output = deploy(2)
    assert code != 0
    assert f"host path {data} has vanished" in output
    assert not data.exists()
    moved.rename(data)
    until(lambda: (data / "rows").read_text() == "1\n2\n", "the update resumes", 60)
