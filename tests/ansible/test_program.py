"""swarm_program: collecting wheels on the controller, and repairing a host whose Python has changed."""

import json
import os
import re
import subprocess
import sys
import tarfile

import pytest
from ansible.errors import AnsibleActionFail
from ansible.module_utils.testing import patch_module_args
from ansible_collections.swarm.cluster.plugins.action import swarm_program as action
from ansible_collections.swarm.cluster.plugins.module_utils._last_good import LastGood
from ansible_collections.swarm.cluster.plugins.modules import swarm_program

from tests.lib.distribution import ROOT
from tests.lib.loopback_sshd import write_script
from tests.lib.wheels import write_installer, write_wheel


@pytest.fixture
def install(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(swarm_program, "compile_in_background", lambda _command: False)
    files = {f"{name}/__init__.py": "" for name in ("swarm_agent", "swarm_agent/apprise", "apprise", "yaml")}
    with tarfile.open(tmp_path / "wheels.tar", "w") as archive:
        for wheel in (
            write_wheel(tmp_path / "swarm_agent-1-py3-none-any.whl", files),
            write_installer(tmp_path),
        ):
            archive.add(wheel, wheel.name)

    def run(version):
        arguments = {"source": ".", "directory": str(tmp_path), "archive": archive.name, "wanted": version}
        with patch_module_args(arguments), pytest.raises(SystemExit, match="0"):
            swarm_program.main()
        return json.loads(capsys.readouterr().out)

    return run


def test_rarely_used_packages_are_not_compiled(install, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPYCACHEPREFIX", raising=False)
    install("1")
    (site,) = (tmp_path / "current").glob("lib/python3.*/site-packages")
    compiled = {str(path.parents[1].relative_to(site)) for path in site.rglob("*.pyc")}
    assert compiled == {"swarm_agent", "swarm_agent/apprise", "yaml"}


def test_every_user_can_run_the_program_despite_a_strict_umask(install, tmp_path):
    before = os.umask(0o077)
    try:
        version = tmp_path / install("1")["version"]
    finally:
        os.umask(before)
    assert [path for path in (version, *version.rglob("*")) if not path.stat().st_mode & 0o004] == []


def test_only_short_lived_processes_import_uncompiled_packages():
    """Users other than root cannot cache bytecode, so swarmctl would compile them at each start."""
    pattern = re.compile(
        rf"^ *(?:import|from) (?:{'|'.join(swarm_program.UNCOMPILED_PACKAGES)})\b", re.MULTILINE
    )
    sources = (ROOT / "swarm_agent").rglob("*.py")
    importers = {path.name for path in sources if pattern.search(path.read_text())}
    assert importers == {"dns_client.py", "transmit.py"}


def remove_interpreter(venv):
    (venv / "bin/python3").unlink()
    (venv / "bin/python3").symlink_to("missing")


def change_python_release(venv):
    next(venv.glob("lib/python3.*")).rename(venv / "lib/python3.0")


@pytest.mark.slow
@pytest.mark.parametrize("damage", [remove_interpreter, change_python_release])
def test_unloadable_version_is_reinstalled(install, tmp_path, damage):
    assert install("1")["version"].startswith("1-cp3")
    damage(tmp_path / "current")
    assert install("1")["changed"]
    subprocess.run([tmp_path / "current/bin/python3", "-I", "-c", "import swarm_agent"], check=True)
    assert not install("1")["changed"]


@pytest.mark.slow
@pytest.mark.parametrize("damage", [remove_interpreter, change_python_release])
def test_unloadable_version_is_not_restored(install, tmp_path, damage):
    last_good = LastGood(str(tmp_path), [])
    first = install("1")["version"]
    last_good.record()
    second = install("2")["version"]
    assert last_good.restore() == first
    damage(tmp_path / "current")
    install("2")
    assert last_good.restore() == ""
    assert (tmp_path / "current").readlink().name == second


@pytest.mark.slow
def test_missing_wheel_names_the_platform(tmp_path, monkeypatch):
    monkeypatch.setattr(action, "CACHE", tmp_path)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    with pytest.raises(AnsibleActionFail, match=r"no wheel of \S+==\S+ for this host \(cp311, armv7l"):
        action.gather(action.Source(ROOT), "cp311", "armv7l", "2.36", None)


@pytest.mark.parametrize("libc", ["", "1", "1.2.5"])
def test_host_without_glibc_is_rejected(libc):
    with pytest.raises(AnsibleActionFail, match="glibc"):
        action.platforms("x86_64", libc)


@pytest.fixture
def without_pip(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "pip", None)
    monkeypatch.setenv("PATH", str(tmp_path))


def test_pip_is_found_on_the_path(without_pip, tmp_path):
    (tmp_path / "pip3").touch(0o755)
    assert action.find_pip(tmp_path / "venv") == [str(tmp_path / "pip3")]


@pytest.mark.part("platforms")
def test_pip_is_bootstrapped(without_pip, tmp_path):
    pip = action.find_pip(tmp_path / "venv")
    assert str(tmp_path) in subprocess.check_output([*pip, "--version"], text=True)


def test_missing_pip_names_the_package(without_pip, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "executable", "/bin/false")
    with pytest.raises(AnsibleActionFail, match="apt install python3-pip"):
        action.find_pip(tmp_path / "venv")


def test_background_compilation_is_delayed_and_ends_with_the_agent(tmp_path, monkeypatch):
    write_script(tmp_path / "systemd-run", f'printf "%s\\n" "$@" >{tmp_path}/words')
    monkeypatch.setenv("PATH", str(tmp_path))
    assert swarm_program.compile_in_background(["compile"])
    words = (tmp_path / "words").read_text().splitlines()
    assert {"--on-active=90", "--timer-property=PartOf=swarm-agent.service"} < set(words)
    assert words[-1] == "compile"
