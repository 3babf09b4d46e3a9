"""Installed collections carry the agent, and the project's metadata is consistent."""

import fnmatch
import re
import shutil
import sys
import tarfile
import tomllib
import zipfile
from importlib import metadata

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.action.swarm_program import Source
from ansible_collections.swarm.cluster.plugins.plugin_utils._wheel import (
    build_wheel,
    digest_installation,
    digest_sources,
    read_wheel,
)
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

import swarm_agent
from devtools.source_files import list_files
from tests.lib.distribution import COLLECTION, INSTALL_COMMANDS, ROOT, UserShell, snapshot_repository

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
MANUAL = [f"swarm_agent/{name}" for name in list_files(ROOT, "docs/*.md", ":!docs/design")]


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    return snapshot_repository(tmp_path_factory.mktemp("repository"))


@pytest.fixture
def shell(tmp_path, repository):
    return UserShell(tmp_path, sys.prefix, repository)


def preview_install(shell, options="", code=0):
    """Run the role's version comparison, which locates the agent and changes nothing."""
    task = {
        "include_role": {"name": "swarm.cluster.swarm_agent", "tasks_from": "outdated"},
        "vars": {"ansible_facts": {"cluster_host": {"units": {}}}},
    }
    shell.write_json("play.yml", [{"hosts": "localhost", "gather_facts": False, "tasks": [task]}])
    return shell.run(f"ansible-playbook -v play.yml -e swarm_agent_directory=$HOME/opt {options}", code=code)


def check_builder_loads(shell):
    """swarm_stack imports the agent's package before it looks for the project."""
    output = shell.run(
        "ansible localhost -m swarm.cluster.swarm_stack -a 'name=a compose=c.yml project_dir=/absent'", code=2
    )
    assert "there is no directory /absent" in output


@pytest.mark.slow
@pytest.mark.parametrize("method", [pytest.param("git", marks=pytest.mark.part("platforms")), "tarball"])
def test_installed_collection_carries_the_agent(shell, repository, method):
    shell.run(INSTALL_COMMANDS[method])
    assert Source(repository).name in preview_install(shell)
    assert shell.run("find .ansible/collections -xtype l") == ""
    build_wheel(shell.home / ".ansible" / COLLECTION, shell.home)
    assert set(MANUAL) <= read_wheel(next(shell.home.glob("*.whl"))).keys()
    assert "swarm.cluster.swarm_service " in shell.run("ansible-doc -l swarm.cluster")
    check_builder_loads(shell)


@pytest.mark.part("platforms")
def test_subdirectory_install_needs_a_source(shell, repository):
    shell.run(f'ansible-galaxy collection install "git+$REPO#/{COLLECTION}"')
    assert "without a #/collections fragment" in preview_install(shell, code=2)
    assert Source(repository).name in preview_install(shell, f"-e swarm_agent_source={repository}")


@pytest.mark.slow
def test_tarball_holds_only_the_collection_and_the_agent(shell):
    shell.run('git clone "$REPO" clone')
    expected = shell.run(f"""cd clone; git ls-files CHANGELOG.md LICENSE README.md pyproject.toml \
        requirements.lock meta playbooks plugins roles swarm_agent collections \
        'docs/*.md' :!docs/design \
        :!{COLLECTION}/galaxy.yml :!{COLLECTION}/tests :!{COLLECTION}/tools""")
    private = """vault_pass.txt id_ed25519 hosts.ini secrets/db.txt production/group_vars/all.yml
        backups/swarm.key inventories/mine/hosts .cache/key devtools/x.py compose.yml playbook.yml swarm.yml
        swarm/hosts docker-compose.yml data/db docs.txt
        pw root_password requirements.yml registry/auth metadata.json swarm_agent.toml
        examples/.env playbooks/backups/notes swarm_agent/core/backups/notes
        playbooks/group_vars/all.yml roles/.env collections/ansible_collections/community/docker/x.py"""
    for name in private.split():
        path = shell.home / "clone" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    shell.run("cd clone; ansible-galaxy collection build --output-path ..")
    with tarfile.open(next(shell.home.glob("*.tar.gz"))) as tarball:
        packed = {member.name for member in tarball if not member.isdir()}
    assert packed == {"MANIFEST.json", "FILES.json", *expected.split()}


@pytest.mark.part("platforms")
def test_wheel_matches_the_one_from_setuptools(shell, repository):
    def read(directory):
        with zipfile.ZipFile(next(directory.glob("*.whl"))) as wheel:
            generated = ("/METADATA", "/WHEEL", "/RECORD", "/top_level.txt")
            names = [name for name in wheel.namelist() if not name.startswith("ansible_collections/")]
            return {name: wheel.read(name) for name in names if not name.endswith(generated)}

    shutil.copytree(repository, shell.home / "clone", symlinks=True)
    shell.run("python -m pip wheel --no-index --no-deps --no-build-isolation --wheel-dir expected ./clone")
    build_wheel(repository, shell.home)
    assert read(shell.home) == read(shell.home / "expected")


@pytest.mark.part("platforms")
def test_python_package_carries_the_collection(shell, repository):
    shutil.copytree(repository, shell.home / "clone", symlinks=True)
    shell.run("""cd clone; mkdir playbooks/group_vars
        touch playbooks/group_vars/private.yml roles/private.key
        python -c 'from setuptools import build_meta; build_meta.build_sdist("..")'; cd ..; rm -r clone
        python -m pip install --no-index --no-deps --no-build-isolation --no-compile -t site *.tar.gz""")
    shell.environment["PYTHONPATH"] = str(shell.home / "site")
    assert Source(repository).name in preview_install(shell)
    check_builder_loads(shell)
    assert re.search(rf"swarm.cluster +{PROJECT['version']}", shell.run("ansible-galaxy collection list"))
    assert (
        shell.run("find site -name 'private.yml' -o -name '*.key'; tar tf *.gz | sed -n /private.[yk]/p")
        == ""
    )


def test_wheel_lacks_no_file(tmp_path):
    build_wheel(ROOT, tmp_path)
    shared = f"{COLLECTION}/plugins/module_utils/_shared"
    expected = {*list_files(ROOT, "swarm_agent", ":!swarm_agent/docs", ":!swarm_agent/shared"), *MANUAL}
    expected |= {name.replace(shared, "swarm_agent/shared") for name in list_files(ROOT, shared)}
    assert expected - read_wheel(next(tmp_path.glob("*.whl"))).keys() == set()


def test_change_of_the_manual_installs_no_new_program():
    first, second = ({"swarm_agent/docs/hosts.md": text} for text in (b"1", b"2"))
    assert digest_installation(first, b"") == digest_installation(second, b"")


def test_setuptools_is_given_every_data_file():
    """The part `platforms` builds with it, which takes too long for CI."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    patterns = settings["package-data"]["swarm_agent"]
    declared = {path for pattern in patterns for path in (ROOT / "swarm_agent").glob(pattern)}
    names = (
        *list_files(ROOT, "swarm_agent", ":!*.py", ":!swarm_agent/docs", ":!swarm_agent/shared"),
        *MANUAL,
    )
    assert {ROOT / name for name in names} - declared == set()


def test_exclusions_of_private_files_match_no_source():
    patterns = yaml.safe_load((ROOT / "galaxy.yml").read_text())["build_ignore"]
    patterns += re.findall(r"^prune (.+)", (ROOT / "MANIFEST.in").read_text(), re.MULTILINE)
    files = list_files(ROOT, "swarm_agent", untracked=False)
    paths = {*files, *(name.rpartition("/")[0] for name in files)}
    assert [path for pattern in patterns for path in fnmatch.filter(paths, pattern)] == []


def test_version_changes_with_the_dashboards_script():
    (script,) = list_files(ROOT, "swarm_agent/*/dashboard.js")
    for name in (script, "swarm_agent/dashboard/assets/dashboard.js"):  # its path before 0.11.0
        assert digest_sources({name: b"1"}) != digest_sources({name: b"2"})


def test_versions_agree():
    galaxy = yaml.safe_load((ROOT / "galaxy.yml").read_text())
    assert galaxy["version"] == PROJECT["version"] == swarm_agent.__version__


def test_ansible_requirements_agree():
    required = SpecifierSet(yaml.safe_load((ROOT / "meta/runtime.yml").read_text())["requires_ansible"])
    extras = map(Requirement, PROJECT["optional-dependencies"]["controller"])
    assert [extra.specifier for extra in extras if extra.name == "ansible-core"] == [required]
    roles = [yaml.safe_load(path.read_text()) for path in (ROOT / "roles").glob("*/meta/main.yml")]
    lowest = {role["galaxy_info"]["min_ansible_version"] for role in roles}
    assert {SpecifierSet(f">={one},<2.23") for one in lowest} == {required}  # 2.23 needs Python 3.10 on hosts
    stated = re.findall(r"'ansible-core([<>=][^']+)'", (ROOT / "docs/install.md").read_text())
    assert set(map(SpecifierSet, stated)) == {required}


def test_lock_does_not_depend_on_the_controller():
    """pip download evaluates markers for the controller, although the packages are for the hosts."""
    lines = re.findall(r"^(\w.*?) \\$", (ROOT / "requirements.lock").read_text(), re.MULTILINE)
    locked = {pin.name: pin for pin in map(Requirement, lines)}
    assert {str(pin.marker) for pin in locked.values() if pin.marker} <= {'implementation_name == "cpython"'}
    for dependency in map(Requirement, PROJECT["dependencies"]):
        (pin,) = locked[dependency.name].specifier
        assert pin.version in dependency.specifier or "darwin" in str(dependency.marker)


def test_locked_packages_run_on_the_python_of_debian_12():
    """A package can require a later patch release than the one with which the lock was compiled."""
    pins = re.findall(r"^([\w.-]+)==(\S+)", (ROOT / "requirements.lock").read_text(), re.MULTILINE)
    installed = {(canonicalize_name(one.name), one.version): one for one in metadata.distributions()}
    required = {
        pin[0]: installed[pin].metadata.get("Requires-Python", "") for pin in pins if pin in installed
    }
    assert len(required) > len(pins) / 2  # the controller's lock has other versions of a few
    assert [name for name, versions in required.items() if "3.11.2" not in SpecifierSet(versions)] == []


@pytest.mark.parametrize(("machine", "newest"), [("x86_64", "48.0.1"), ("arm64", "49.0.0")])
def test_mac_gets_a_cryptography_with_a_wheel(machine, newest):
    allowed = SpecifierSet()
    for one in (one for one in map(Requirement, PROJECT["dependencies"]) if one.name == "cryptography"):
        if not one.marker or one.marker.evaluate({"sys_platform": "darwin", "platform_machine": machine}):
            allowed &= one.specifier
    assert max(allowed.filter(["48.0.1", "49.0.0"])) == newest


def test_checkout_and_its_wheel_have_one_version(tmp_path):
    checkout, dist = tmp_path / "checkout", tmp_path / "dist"
    for folder in (checkout / "swarm_agent", dist):
        folder.mkdir(parents=True)
    shutil.copy(ROOT / "pyproject.toml", checkout)
    inputs = [checkout / "swarm_agent/page.html", checkout / "requirements.lock"]
    for path in (*inputs, dist / "requirements.lock"):
        path.write_text("first")
    build_wheel(checkout, dist)
    (checkout / "swarm_agent/.DS_Store").touch()
    assert Source(checkout).name == Source(dist).name

    for path in inputs:
        before = Source(checkout).name
        path.write_text("second")
        assert Source(checkout).name != before


def test_newest_wheel_of_a_directory_is_installed(tmp_path):
    (tmp_path / "requirements.lock").touch()
    for version in ("0.8.0", "0.9.0", "0.10.0"):
        zipfile.ZipFile(tmp_path / f"swarm_agent-{version}-py3-none-any.whl", "w").close()
    assert Source(tmp_path).version == "0.10.0"


def test_controller_gets_no_cryptography_that_makes_ansible_warn():
    """From version 51, Ansible's import of DSA prints a warning."""
    extras = map(Requirement, PROJECT["optional-dependencies"]["controller"])
    (allowed,) = (extra.specifier for extra in extras if extra.name == "cryptography")
    (locked,) = re.findall(r"(?m)^cryptography==(\S+)", (ROOT / "requirements-dev.lock").read_text())
    assert locked in allowed
    assert "51.0.0" not in allowed
