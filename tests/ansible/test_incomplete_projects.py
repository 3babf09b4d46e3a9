"""swarm_stack and the inventory's lists refuse a checkout that lacks deployed files or variables."""

import shutil

import pytest

from tests.ansible import test_outcomes

swarm = test_outcomes.swarm
WEB = "services: {web: {image: 'web:1', environment: {PW: '$PW'}, volumes: ['./dist:/html:ro']}}"


@pytest.mark.parametrize("module", ["swarm_stack", "swarm_workloads"])
def test_incomplete_project_is_refused_until_it_is_allowed(swarm, tmp_path, module):
    def deploy(**options):
        stack = {
            "name": "shop",
            "compose": [str(tmp_path / "compose.yaml")],
            "resolve_image": "never",
            **options,
        }
        lists = {"owner": "inventory", "stacks": [stack]}
        return swarm.run(module, **(stack if module == "swarm_stack" else lists))

    (tmp_path / "compose.yaml").write_text(WEB)
    (tmp_path / "dist").mkdir()
    (tmp_path / "dist/index.html").write_text("page")
    (tmp_path / ".env").write_text("PW=hush")
    assert not deploy(env_files=[str(tmp_path / ".env")]).get("failed")
    assert "env_files: [.env]" in deploy()["msg"]
    (tmp_path / ".env").unlink()
    shutil.rmtree(tmp_path / "dist")
    assert "variable PW is not set, but its value is deployed" in deploy()["msg"]
    assert "allow_empty: [./dist]" in deploy(allow_empty=[".env"])["msg"]
    result = deploy(allow_empty=[".env", "./dist"])
    assert (result["changed"], result.get("failed")) == (True, None)
