"""What can be checked of examples/ansible without hosts."""

import re

import pytest
import yaml
from ansible.parsing.dataloader import DataLoader
from ansible.parsing.vault import VaultLib, VaultSecret

from tests.lib.distribution import COLLECTION, ROOT

EXAMPLE = ROOT / "examples/ansible"
SCENARIO = EXAMPLE / "molecule/default"
INVENTORIES = [EXAMPLE / "inventories/staging", EXAMPLE / "inventories/production", SCENARIO / "inventory"]


def read_variables(inventory):
    files = sorted(inventory.glob("group_vars/all/*.yml"))
    return {name: value for path in files for name, value in yaml.safe_load(path.read_text()).items()}


def test_collection_knows_the_variables_and_modules():
    specs = [yaml.safe_load(path.read_text()) for path in ROOT.glob("roles/*/meta/argument_specs.yml")]
    known = {
        name
        for spec in specs
        for entry in spec["argument_specs"].values()
        for name in entry.get("options", ())
    }
    known |= {path.stem for path in (ROOT / COLLECTION / "plugins/modules").glob("*.py")}
    paths = [path for path in EXAMPLE.rglob("*.yml") if "collections" not in path.relative_to(EXAMPLE).parts]
    text = "".join(yaml.safe_dump(yaml.safe_load(path.read_text())) for path in paths)
    used = set(re.findall(r"\b(swarm_\w+):", text))
    assert {"swarm_services", "swarm_service"} <= used
    assert used - known == set()


@pytest.mark.parametrize("inventory", INVENTORIES, ids=lambda path: path.name)
def test_environment_defines_the_variables_of_the_workloads(inventory):
    assert (inventory / "group_vars/all/00-workloads.yml").samefile(EXAMPLE / "workloads.yml")
    text = "".join(path.read_text() for path in (EXAMPLE / "workloads.yml", *EXAMPLE.glob("templates/*")))
    used = set(re.findall(r"{{ (\w+) }}", text))
    assert "web_replicas" in used
    assert used <= set(read_variables(inventory))


@pytest.mark.parametrize("inventory", INVENTORIES, ids=lambda path: path.name)
def test_environment_overrides_the_shared_values(inventory):
    lowest = DataLoader().find_vars_files(str(inventory / "group_vars"), "all")[0]
    assert (EXAMPLE / "workloads.yml").samefile(lowest)


def test_only_the_scenario_has_a_vault_with_the_public_password():
    (path,) = (path for path in EXAMPLE.glob("**/group_vars/*/*") if "$ANSIBLE_VAULT" in path.read_text())
    assert path.is_relative_to(SCENARIO)
    secret = VaultSecret((SCENARIO / "vault-password").read_bytes().strip())
    assert list(yaml.safe_load(VaultLib([("default", secret)]).decrypt(path.read_bytes()))) == [
        "vault_db_password"
    ]
