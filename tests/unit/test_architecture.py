"""The architecture's description matches the code."""

import graphlib
import re
import tomllib
from pathlib import Path

import grimp

from devtools import label_reference
from swarm_agent.core.objects.labels import options

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/design/architecture.md").read_text()
LINTER = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]


def test_contract_between_core_and_features_has_no_exception():
    (contract,) = (one for one in LINTER["contracts"] if one.get("containers") == ["swarm_agent"])
    assert contract["exhaustive"]
    assert not {"ignore_imports", "exhaustive_ignores"} & contract.keys()
    assert not LINTER["exclude_type_checking_imports"]
    assert [row for row in contract["layers"] if ":" in row] == []  # its members could import each other


def test_table_of_the_packages_has_the_order_of_the_contract():
    (contract,) = (one for one in LINTER["contracts"] if one.get("containers") == ["swarm_agent"])
    table = PAGE.split("## The core and the features")[1].split("###")[0]
    packages = [name for row in contract["layers"] for name in row.split(" | ") if name != "version"]
    assert re.findall(r"^\| `(\w+)", table, re.MULTILINE) == packages


def test_other_contracts_ignore_only_imports_for_annotations():
    graph = grimp.build_graph("swarm_agent", exclude_type_checking_imports=True, cache_dir=None)
    ignored = [line for contract in LINTER["contracts"] for line in contract.get("ignore_imports", ())]
    assert [line for line in ignored if graph.find_matching_direct_imports(line)] == []


def test_modules_have_no_import_cycle():
    """Imports in functions count. Those for types do not, because a part may name the type of its owner."""
    graph = grimp.build_graph("swarm_agent", exclude_type_checking_imports=True, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert imports["swarm_agent.daemon"]
    graphlib.TopologicalSorter(imports).prepare()  # raises CycleError, which lists the modules


def test_every_folder_is_a_package():
    """The import contracts may overlook a folder without ``__init__.py``."""
    folders = {path.parent for path in (ROOT / "swarm_agent").rglob("*.py")}
    assert [folder for folder in folders if not (folder / "__init__.py").exists()] == []


def test_named_files_exist():
    paths = re.findall(r"`(\w+/[\w/.]+)`", PAGE)
    assert len(paths) > 10
    bases = (ROOT, ROOT / "swarm_agent", ROOT / "swarm_agent/core")
    assert [path for path in paths if not any((base / path).exists() for base in bases)] == []


def test_top_of_the_daemon_has_no_loose_modules():
    modules = {path.stem for path in (ROOT / "swarm_agent").glob("*.py")}
    assert modules == {"__init__", "daemon", "version"}


def test_label_reference_describes_exactly_the_known_labels():
    services = label_reference.render_labels().split("## The swarm")[0]
    rows = re.findall(r"^\| `(swarm-agent\.[a-z.-]+)` \|", services, re.MULTILINE)
    assert rows == sorted(options.SERVICE_LABELS)
    assert "| `swarm-agent.volume.backup.timeout` | a duration | `1h` |" in label_reference.render_labels()
