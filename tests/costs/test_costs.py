"""The hot paths do no more work than is recorded, and do not grow faster than they may."""

import subprocess
import sys

import pytest

from tests.costs import rules
from tests.costs.modules import ROOT, count_modules


def test_hot_paths_have_no_regression():
    """A process of its own has no warm caches, imports or tracer from other tests."""
    command = [sys.executable, "-m", "tests.costs"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert result.stdout.endswith(" 0 regressions\n")


@pytest.mark.parametrize(("now", "fails"), [(10, False), (1000, False), (1050, False), (1051, True)])
def test_only_a_rise_of_over_five_percent_fails(now, fails):
    assert bool(list(rules.list_rises({"create": now}, {"create": 1000}))) == fails


def test_figure_on_one_side_only_fails():
    found = list(rules.list_rises({"new": 1}, {"old": 1}))
    assert found == ["new is not recorded", "old is not measured any more"]


@pytest.mark.parametrize(
    ("path", "cost", "fails"),
    [
        ("outage: idle", lambda n: 5000, False),
        ("outage: idle", lambda n: 5000 + 800 * n, False),
        ("outage: idle", lambda n: 5000 + 800 * n + 4 * n * n, True),
        ("healthy: create", lambda n: 5000, False),
        ("healthy: create", lambda n: 5000 + 20 * n, True),
    ],
)
def test_growth_is_limited_by_path(path, cost, fails):
    assert bool(list(rules.list_growths({path: [cost(size) for size in rules.SIZES]}))) == fails


def test_standard_library_is_not_counted():
    assert count_modules("import decimal, tests.costs.rules") == 3


def test_filters_import_nothing_that_is_slow():
    """Ansible imports all filters of the collection again in each task that uses one of them."""
    package = "ansible_collections.swarm.cluster.plugins"
    filters = ", ".join(f"{package}.filter.{path.stem}" for path in ROOT.glob("plugins/filter/*.py"))
    command = [sys.executable, "-c", f"import sys, {filters}; print(*sys.modules)"]
    imported = subprocess.check_output(command, cwd=ROOT / "collections", text=True).split()
    assert not {"cryptography.x509", f"{package}.module_utils._client"}.intersection(imported)
