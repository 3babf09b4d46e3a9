"""Which tests a command runs, and how it reports those that fail or cannot run."""

import itertools
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from devtools import runner
from devtools.parts import PARTS, Part
from devtools.places import PLACES
from tests.seeds import cover_pairs

PASSING = "def test_it(): pass"


@pytest.fixture
def project(tmp_path, monkeypatch, pytestconfig):
    """Write test files into a project with our configuration."""
    shutil.copy(pytestconfig.inipath, tmp_path)
    monkeypatch.chdir(tmp_path)
    for name in ("CI", "PYTEST_ADDOPTS", "PYTEST_TIMEOUT"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pytest_timeout,xdist.plugin,tests.tiers")
    monkeypatch.setenv("PYTHONPATH", str(pytestconfig.rootpath))

    def write(**sources):
        for directory, source in sources.items():
            (tmp_path / "tests" / directory).mkdir(parents=True)
            (tmp_path / "tests" / directory / "test_new.py").write_text(f"import pytest\n{source}\n")

    return write


def run_pytest(*arguments, **env):
    command = [sys.executable, "-m", "pytest", "-q", *arguments]
    return subprocess.run(command, env=os.environ | env, capture_output=True, text=True, check=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((), {"other"}),
        (("-m", "integration"), {"cluster", "unit"}),
        (("-m", "long"), {"sim", "ansible", "properties"}),
        (("--part=load",), {"ansible"}),
        (("--part=sim-long",), {"sim"}),
        (("--part=unit-long",), {"properties"}),
        (("--part=cluster-core",), {"cluster", "unit"}),
        (("tests/sim",), {"sim"}),
    ],
)
def test_new_files_get_one_tier(project, arguments, expected):
    project(
        other=PASSING,
        cluster=PASSING,
        unit=f"@pytest.mark.host\n{PASSING}",
        sim=f"@pytest.mark.slow\n{PASSING}",
        properties=f"pytestmark = pytest.mark.slow\n{PASSING}",
        ansible=f'@pytest.mark.part("load")\n{PASSING}',
    )
    lines = run_pytest("--collect-only", *arguments).stdout.splitlines()
    assert {line.split("/")[1] for line in lines if "::" in line} == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("marker", "error"),
    [
        ("long", "tiers follow from parts"),
        ("part('sanity')", "not a pytest part"),
        ("part('LOAD'.lower())", "load would not collect this file"),
    ],
)
def test_misplaced_test_is_rejected(project, marker, error):
    project(unit=f"@pytest.mark.{marker}\n{PASSING}")
    assert error in run_pytest().stderr


@pytest.mark.slow
@pytest.mark.parametrize(("part", "code"), [("sim-quick", 0), ("unit", 2)])
def test_only_unit_imports_the_files_of_other_parts(project, part, code):
    project(sim=PASSING, other=PASSING, load="import no_such_module")
    assert run_pytest(f"--part={part}").returncode == code


@pytest.mark.parametrize(("ci", "code"), [("", 0), ("true", 1)])
def test_missing_program_fails_only_in_ci(project, ci, code):
    project(browser=PASSING)
    result = run_pytest("tests/browser", CI=ci, PATH="")
    assert result.returncode == code
    assert "needs chromium" in result.stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ci", "total"), [("", "1 passed, 3 failed, 2 skipped"), ("true", "1 passed, 5 failed, 0 skipped")]
)
def test_runner_counts_every_outcome(project, monkeypatch, capsys, ci, total):
    project(a=PASSING, b="def test_it(): assert False", c="def test_it(): pytest.skip('needs tape')")
    parts = [
        Part("crash", "quick", 1, command="no_such_module"),
        Part("unprepared", "quick", 1, setup="no_such_module"),
        Part("unavailable", "quick", 1, needs="nft no-such-program"),
        PARTS["unit"],
    ]
    monkeypatch.setattr(runner, "PARTS", {part.name: part for part in parts})
    monkeypatch.setattr(runner, "REPORTS", Path("reports"))
    monkeypatch.setenv("CI", ci)
    monkeypatch.setenv("PATH", "")
    assert runner.main("check", "-n0") == 1
    output = capsys.readouterr().out
    assert output.splitlines()[-1] == total
    assert output.splitlines()[-4:-1] == [
        "could not run:",
        "    unavailable: needs nft, no-such-program; Debian's packages: nftables no-such-program",
        "    1 of unit: needs tape; Debian's packages: tape",
    ]


@pytest.mark.parametrize(
    ("command", "word", "expected"),
    [
        ("check", "sim", ["sim-quick"]),
        ("test", "cluster", ["cluster-core"]),
        ("test-all", "sim", ["sim-quick", "sim-long"]),
        *[("test-all", name, [name]) for name in PARTS],
    ],
)
def test_parts_are_selected_by_name(command, word, expected):
    assert [part.name for part in runner.select_parts(command, [word])] == expected


def test_optional_parts_run_only_by_name():
    assert {part.tier for part in runner.select_parts("test-all", [])} == {"quick", "integration", "long"}


def test_tables_match_the_tree(pytestconfig):
    root = pytestconfig.rootpath
    assert [place for place in PLACES if not (root / place.partition("::")[0]).exists()] == []


def test_every_molecule_test_runs_in_a_part(pytestconfig):
    scenarios = {part.command.split()[-1] for part in PARTS.values() if part.command.startswith("molecule")}
    assert {path.parent.name for path in pytestconfig.rootpath.glob("molecule/*/tests")} == scenarios


@pytest.mark.parametrize(("sizes", "count"), [((11, 3, 2), 33), ((2, 3, 3), 9), ((3, 3, 3), 9)])
def test_thinned_product_has_every_pair_of_values(sizes, count):
    rows = cover_pairs(*map(range, sizes))
    assert len(rows) == count
    for one, other in itertools.combinations(range(3), 2):
        assert len({(row[one], row[other]) for row in rows}) == sizes[one] * sizes[other]


@pytest.mark.slow
def test_verbose_run_prints_a_failure_before_the_next_test(project):
    project(unit="def test_first(): assert 6 * 7 == 41\ndef test_second(): pass")
    output = run_pytest("-vv", "-p", "tests.early_failures").stdout
    assert "== 41" in output.partition("::test_second")[0]
