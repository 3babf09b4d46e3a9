"""Installing beside other package managers and packages, with the real apt and dpkg on a private tree."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import time
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _apt, _dnf, _packages, _platforms

pytestmark = pytest.mark.skipif(not shutil.which("apt-get"), reason="needs apt")

PARAMS = {
    "commands": {"sample": ["sample"]},
    "kernel_modules": {},
    "timeout": 120,
    "patience": 10,
    "latest": [],
    "folder": "",
}
FOLDERS = (
    "bin repo etc/apt/apt.conf.d etc/apt/preferences.d var/lib/apt/lists/partial var/lib/dpkg/updates "
    "var/cache/apt/archives/partial var/log/apt"
)


class Tree:
    def __init__(self, root):
        self.root = root
        for folder in FOLDERS.split():
            (root / folder).mkdir(parents=True)
        (root / "var/lib/dpkg/status").touch()
        (root / "etc/apt/sources.list").write_text(f"deb [trusted=yes] copy:{root}/repo ./\n")
        (root / "apt.conf").write_text(
            f'Dir "{root}"; Dir::State::status "{root}/var/lib/dpkg/status"; Dpkg::Use-Pty "false";\n'
            f'Dir::Bin::dpkg "{root}/bin/dpkg"; APT::Sandbox::User "root";\n'
        )
        options = f"--root={root} --log={root}/log --force-not-root --force-bad-path --force-unsafe-io"
        self.add_program("dpkg", f'exec {shutil.which("dpkg")} {options} "$@"')
        self.add_program("dpkg-query", f'exec {shutil.which("dpkg-query")} --root={root} "$@"')

    def add_program(self, name, script=""):
        (self.root / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.root / "bin" / name).chmod(0o755)

    def publish(self, name, version="1", fields="", *, installed=False):
        control = (
            f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: -\nDescription: -\n{fields}"
        )
        source, file = self.root / f"{name}-{version}/DEBIAN", self.root / f"repo/{name}_{version}_all.deb"
        source.mkdir(0o755, parents=True)
        (source / "control").write_text(control)
        subprocess.run(["dpkg-deb", "-Znone", "--build", source.parent, file], check=True)
        data = file.read_bytes()
        with (self.root / "repo/Packages").open("a") as index:
            index.write(f"{control}Filename: ./{file.name}\nSize: {len(data)}\n")
            index.write(f"SHA256: {hashlib.sha256(data).hexdigest()}\n\n")
        if installed:
            subprocess.run([self.root / "bin/dpkg", "--install", file], check=True)
        return str(file)


@pytest.fixture
def tree(tmp_path, monkeypatch):
    created = Tree(tmp_path)
    monkeypatch.setenv("APT_CONFIG", f"{tmp_path}/apt.conf")
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    return created


def build_apt(**params):
    return _apt.Apt(_platforms.PLATFORMS["debian"], PARAMS | params)


def replace_waiting(monkeypatch, action):
    clock = SimpleNamespace(monotonic=time.monotonic, sleep=lambda _seconds: action())
    monkeypatch.setattr(_packages, "time", clock)


@pytest.mark.parametrize(
    ("lock", "offline"),
    [
        ("lib/apt/lists/lock", False),
        ("cache/apt/archives/lock", False),
        ("lib/dpkg/lock-frontend", False),
        ("lib/dpkg/lock-frontend", True),
        ("lib/dpkg/lock", True),
    ],
)
def test_installation_waits_for_a_lock(tree, monkeypatch, lock, offline):
    apt = build_apt(archives=[tree.publish("sample")])
    with (tree.root / "var" / lock).open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        replace_waiting(monkeypatch, file.close)
        assert (apt.install_archives() if offline else apt.install(["sample"])) == ["sample"]
        assert file.closed
    assert apt.list_installed([]) == {"sample": "1"}


@pytest.mark.parametrize(
    "error",
    [
        "dpkg: error: dpkg frontend lock was locked by another process with pid 23",  # Debian 12
        "dpkg: error: dpkg frontend lock was locked by /usr/bin/apt-get process with pid 23",  # Debian 13
        "dpkg: error: dpkg database lock was locked by /usr/bin/python3.13 process with pid 23",
        "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 23 (python3)",  # both
    ],
)
def test_lock_is_recognised_in_each_debian_release(tree, monkeypatch, error):
    tree.add_program("installer", f'echo "{error}"; exit 2')
    replace_waiting(monkeypatch, lambda: tree.add_program("installer"))
    assert _packages.call("installer") == (0, "")


def test_lock_that_stays_is_reported_with_its_holder(tree, monkeypatch):
    monkeypatch.setattr(_packages, "LOCK_TIMEOUT_S", 0)
    with (tree.root / "var/lib/apt/lists/lock").open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        with pytest.raises(_packages.PackageError, match=rf"^another package manager.*process {os.getpid()}"):
            build_apt().install(["sample"])


@pytest.mark.parametrize(
    "error",
    [
        "Transaction failed: Failed to obtain rpm transaction lock. Another transaction is in progress.",
        "error: can't create transaction lock on /var/lib/rpm/.rpm.lock (Resource temporarily unavailable)",
    ],
)
def test_dnf_waits_for_another_transaction(tree, monkeypatch, error):
    tree.add_program("dnf", f'echo "{error}"; exit 1')
    replace_waiting(monkeypatch, lambda: tree.add_program("dnf", f"touch {tree.root}/upgraded"))
    _dnf.Dnf(_platforms.PLATFORMS["fedora"], PARAMS).upgrade(["moby-engine"])
    assert (tree.root / "upgraded").exists()


def test_installation_removes_no_package(tree):
    tree.publish("mine", installed=True)
    tree.publish("sample", fields="Conflicts: mine\n")
    with pytest.raises(_packages.PackageError, match="apt would remove mine because"):
        build_apt().install(["sample"])
    assert build_apt().list_installed([]) == {"mine": "1"}


def test_upgrade_that_removes_a_package_is_rejected_before_the_drain(tree):
    tree.publish("runc", installed=True)
    tree.publish("mine", fields="Depends: runc (= 1)\n", installed=True)
    tree.publish("runc", "2")
    with pytest.raises(_packages.PackageError, match="apt would remove mine because"):
        build_apt(latest=["runc"]).list_outdated(check=True)


@pytest.mark.parametrize(
    ("params", "expected"),
    [
        ({}, {"docker.io": "1"}),
        ({"latest": ["docker.io"]}, {"docker.io": "2"}),
        ({"commands": {"/missing/haproxy": ["haproxy"]}}, {"docker.io": "1", "haproxy": "2"}),
    ],
)
def test_offline_folder_changes_a_server_only_on_request(tree, params, expected):
    tree.add_program("dockerd")
    tree.publish("docker.io", installed=True)
    apt = build_apt(
        archives=[tree.publish(name, "2") for name in ("docker.io", "haproxy", "sample")], **params
    )
    apt.install_archives()
    assert apt.list_installed([]) == {"sample": "2", **expected}


@pytest.mark.parametrize(("latest", "version"), [([], "1"), (["docker.io"], "2")])
def test_offline_folder_changes_an_installed_haproxy_only_in_an_upgrade(tree, latest, version):
    tree.publish("haproxy", installed=True)
    apt = build_apt(archives=[tree.publish("haproxy", "2")], latest=latest)
    apt.install_archives()
    assert apt.list_installed([]) == {"haproxy": version}


def test_interrupted_offline_installation_of_the_engine_is_completed(tree):
    archives = [tree.publish("docker.io", fields="Depends: runc\n"), tree.publish("runc")]
    subprocess.run([tree.root / "bin/dpkg", "--unpack", archives[0]], check=True)
    tree.add_program("dockerd")
    build_apt(archives=archives).install_archives()
    assert build_apt().list_installed([], ("installed",)) == {"docker.io": "1", "runc": "1"}
