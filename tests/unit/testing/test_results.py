"""The runner's record of results, and the reservation of test hosts."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from devtools import reservation, results, runner
from devtools.parts import PARTS, Part
from devtools.results import Checkout
from devtools.step import Finished
from devtools.summary import PartRun

FAKE_PARTS = (
    Part("raft", "long", 1, env="SWARM_SIM_SEEDS=200", covers="raft/"),
    Part("dns", "long", 1, covers="dns/"),
)


class Project:
    """A git repository whose parts give the outcomes that a test chooses."""

    def __init__(self, root):
        self.root, self.ran, self.outcomes, self.meanwhile = root, [], {}, lambda part: None
        self.code = 0
        subprocess.run(["git", "init", "-q", root], check=True)
        self.commit("raft/log.py", "dns/server.py", "tests/test_other.py")

    def write(self, *names, text="#\n"):
        for path in map(self.root.joinpath, names):
            path.parent.mkdir(exist_ok=True)
            with path.open("a") as file:
                file.write(text)

    def commit(self, *names, **text):
        self.write(*names, **text)
        git = ["git", "-C", self.root, "-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run([*git, "add", "-A"], check=True)
        subprocess.run([*git, "commit", "-qm", "change", "--no-gpg-sign", "--no-verify"], check=True)

    def run_tests(self, part, env):
        self.ran.append(part.name)
        self.meanwhile(part)
        outcomes = self.outcomes.get(part.name, [("passed", "")])
        passed = tuple(name for kind, name in outcomes if kind == "passed")
        code = self.code or int("failed" in dict(outcomes))
        return PartRun(outcomes, Finished(code, 60.2, 30.4, 1.54), passed=passed)

    def list_stale(self):
        checkout, known = Checkout(self.root), results.load(self.root)
        return [part.name for part in FAKE_PARTS if checkout.find_stale_reason(part, known.get(part.name))]


@pytest.fixture
def project(tmp_path, monkeypatch):
    made = Project(tmp_path)
    for name in [name for name in os.environ if name.startswith(("SWARM_", "PYTEST_ADDOPTS"))]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(runner, "ROOT", tmp_path)
    monkeypatch.setattr(runner, "PARTS", {part.name: part for part in FAKE_PARTS})
    monkeypatch.setattr(runner.Session, "run_tests", made.run_tests)
    return made


def test_only_parts_with_changed_paths_run_again(project, capsys):
    assert runner.main("test-all", "--stale", "-x") == 0
    project.commit("README.md")  # with the record
    assert project.list_stale() == []
    project.write("dns/new.py")
    assert project.list_stale() == ["dns"]
    project.commit()
    capsys.readouterr()
    assert runner.main("test-all", "--stale", "--list") == 0
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == ["dns"]
    assert runner.main("test-all", "--stale") == runner.main("test-all", "--stale") == 0
    assert project.ran == ["raft", "dns", "dns"]


def test_load_is_recorded_beside_older_records(project):
    old = 'dns = { result = "passed", commit = "0", seconds = 9, paths = "0" }\n'
    project.commit(results.RECORD, text=old)
    runner.main("test-all", "raft")
    project.outcomes["raft"] = [("failed", "test_vote")]
    runner.main("test-all", "raft")
    last = results.load(project.root)["raft"]
    assert (last.result, last.seconds, last.cpu, last.load) == ("failed", 60, 30, 1.5)
    assert old in (project.root / results.RECORD).read_text()


def test_new_test_makes_its_part_stale(project):
    runner.main("test-all")
    project.commit("tests/test_new.py", text='pytest.mark.part("raft")\n')
    assert project.list_stale() == ["raft"]


def test_interrupted_run_continues(project):
    project.meanwhile = lambda part: sys.exit(130) if part.name == "dns" else None
    with pytest.raises(SystemExit):
        runner.main("test-all", "--stale")
    assert project.list_stale() == ["dns"]


@pytest.mark.parametrize(
    ("outcome", "stale"),
    [
        (("failed", "test_a"), ["raft"]),
        (("skipped", "no tape"), ["raft"]),
        (("skipped", "not applicable"), []),
    ],
)
def test_failure_or_skip_is_no_pass(project, outcome, stale):
    project.outcomes["raft"] = [("passed", ""), outcome]
    runner.main("test-all")
    assert project.list_stale() == stale


@pytest.mark.parametrize(
    ("options", "variables", "stale"),
    [
        (("-k", "vote"), {}, True),
        (("--lf",), {}, True),
        ((), {"PYTEST_ADDOPTS": "-k vote"}, True),
        ((), {"SWARM_SIM_SEEDS": "5"}, True),
        ((), {"SWARM_TEST_ENGINE": "/opt/engine"}, True),
        ((), {"SWARM_SIM_SEEDS": "500", "SWARM_TEST_PREFIX": "other"}, False),
        ((), {"SWARM_OPERATIONS_SEED": "7"}, False),
    ],
)
def test_selection_records_no_pass(project, monkeypatch, capsys, options, variables, stale):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    runner.main("test-all", "raft", *options)
    assert ("raft" in project.list_stale(), "not recorded" in capsys.readouterr().out) == (stale, stale)


def test_failure_in_a_selection_ends_a_pass(project):
    runner.main("test-all")
    project.outcomes["raft"] = [("failed", "test_vote")]
    runner.main("test-all", "raft", "-k", "vote")
    assert project.list_stale() == ["raft"]


@pytest.mark.parametrize("flag", ["--serial", "--stale"])
def test_own_flag_may_precede_the_parts(project, flag):
    assert runner.main("test-all", flag, "dns", "-x") == 0
    assert (project.ran, project.list_stale()) == (["dns"], ["raft"])


def repeat(project, **outcomes):
    project.commit("raft/log.py")
    project.outcomes["raft"] = [(kind, f"raft::{name}") for name, kind in outcomes.items()]
    runner.main("test-all", "raft", "-k", " or ".join(outcomes))
    return results.load(project.root)["raft"], Checkout(project.root).commit


def test_repeated_tests_complete_a_failed_run(project):
    first = Checkout(project.root).commit
    project.outcomes["raft"] = [("failed", "raft::vote"), ("failed", "raft::log"), ("passed", "raft::read")]
    runner.main("test-all", "raft")

    last, _ = repeat(project, read="passed", vote="skipped")
    assert (last.result, last.failed, last.repeated) == ("failed", ["raft::log", "raft::vote"], None)
    last, second = repeat(project, log="passed", vote="passed", read="failed")
    assert (last.result, last.failed) == ("failed", ["raft::read"])
    last, third = repeat(project, read="passed")
    assert (last.result, last.commit, last.failed) == ("passed", first, None)
    assert last.repeated == [[second, "raft::log", "raft::vote"], [third, "raft::read"]]
    assert "raft" in project.list_stale()


@pytest.mark.parametrize(
    ("options", "other", "code"),
    [
        (("-x",), ("passed", "raft::read"), 1),
        (("--maxfail=2",), ("passed", "raft::read"), 1),
        (("-k", "vote"), ("passed", "raft::read"), 1),
        ((), ("passed", "raft::read"), 2),
        ((), ("skipped", "no tape"), 1),
        ((), ("failed", "needs nft"), 1),
    ],
)
def test_incomplete_run_cannot_be_completed(project, options, other, code):
    project.outcomes["raft"], project.code = [("failed", "raft::vote"), other], code
    runner.main("test-all", "raft", *options)
    project.code = 0
    assert repeat(project, vote="passed")[0].result == "failed"


@pytest.mark.parametrize(("collected", "repeatable"), [(2, ["edges::join"]), (3, None)])
def test_only_a_complete_molecule_run_can_be_completed(tmp_path, monkeypatch, collected, repeatable):
    def run_molecule(name, command, env):
        Path(env["PYTEST_ADDOPTS"].partition("--junitxml=")[2]).write_text(
            '<testsuite><testcase classname="edges" name="init"/>'
            '<testcase classname="edges" name="join"><failure/></testcase>'
            '<testcase classname="edges" name="join"><error/></testcase>'
            "<testcase/></testsuite>"  # an interrupted test
        )
        return Finished(2, 60, 30, 1)

    progress = tmp_path / ".cache/logs/molecule/edges.log"
    progress.parent.mkdir(parents=True)
    progress.write_text(f"{collected} tests\n")
    monkeypatch.setattr(runner, "ROOT", tmp_path)
    monkeypatch.setattr(runner, "REPORTS", tmp_path)
    session = runner.Session([], keeps_record=False, overlaps=False)
    monkeypatch.setattr(session.steps, "run", run_molecule)
    assert runner.list_repeatable(session.run_tests(PARTS["molecule-edges"], {}), []) == repeatable


def test_repetition_with_fewer_seeds_completes_nothing(project, monkeypatch):
    project.outcomes["raft"] = [("failed", "raft::vote")]
    runner.main("test-all", "raft")
    monkeypatch.setenv("SWARM_SIM_SEEDS", "5")
    assert repeat(project, vote="passed")[0].failed == ["raft::vote"]


@pytest.mark.parametrize("change", ["write", "commit"])
def test_change_during_the_run_records_no_pass(project, change):
    project.meanwhile = lambda part: getattr(project, change)("raft/log.py")
    runner.main("test-all", "raft")
    assert results.load(project.root) == {}


def test_covered_paths_exist_and_include_every_package(pytestconfig):
    root = pytestconfig.rootpath
    long_parts = [part for part in PARTS.values() if part.tier in ("long", "optional")]
    paths = {path for part in long_parts for path in part.covers.split()}
    assert [part.name for part in long_parts if not part.covers] == []
    assert [path for path in paths if not (root / path).exists() and not [*root.glob(f"{path}*")]] == []
    files = (*root.glob("swarm_agent/*/__init__.py"), *root.glob("swarm_agent/core/*/__init__.py"))
    assert {f"{file.parent.relative_to(root)}/" for file in files} - paths == {"swarm_agent/core/"}
    assert results.load(root).keys() <= PARTS.keys()


def test_each_worker_gets_hosts_of_its_own():
    chosen = {"SWARM_TEST_PREFIX": "one", "SWARM_TEST_SUBNET": "10.1.2.0/24"}
    assert reservation.choose_hosts(chosen) == ("one", "10.1.2.0/24")
    assert reservation.choose_hosts(chosen | {"PYTEST_XDIST_WORKER": "gw0"}) == ("one", "10.1.2.0/24")
    assert reservation.choose_hosts(chosen | {"PYTEST_XDIST_WORKER": "gw1"}) == ("w1-one", "10.1.3.0/24")


def test_second_run_cannot_take_the_same_hosts(tmp_path, monkeypatch, pytestconfig):
    def reserve_elsewhere(prefix, subnet, environment):
        code = f"import pathlib, devtools.reservation as r; r.reserve({prefix!r}, {subnet!r}, pathlib.Path())"
        environment = environment | {"PYTHONPATH": str(pytestconfig.rootpath)}
        argv = [sys.executable, "-c", code]
        return subprocess.run(argv, cwd=tmp_path, env=environment, capture_output=True, check=False).stderr

    monkeypatch.setenv("RESERVED_TEST_HOSTS", "")
    reservation.reserve("one", "192.0.2.0/24", tmp_path)
    assert f"process {os.getpid()}".encode() in reserve_elsewhere("one", "198.51.100.0/24", {})
    assert b"hosts of 192.0.2.0/24" in reserve_elsewhere("two", "192.0.2.0/24", {})
    assert reserve_elsewhere("two", "198.51.100.0/24", {}) == b""
    reservation.reserve("w1-one", "192.0.3.0/24", tmp_path)
    assert reserve_elsewhere("one", "192.0.2.0/24", dict(os.environ)) == b""  # a child of the holder
