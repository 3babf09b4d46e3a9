"""The parts of the test suite and what each needs. tests/tiers.py assigns pytest's tests to them."""

import functools
import os
import shutil
import subprocess
from typing import NamedTuple

ENGINE = "root dockerd docker nft conntrack iptables ip gcc busybox openssl curl wireguard-go"
HOSTS = f"{ENGINE} mmdebstrap ssh"
MACHINES = "root qemu-system-x86_64 mmdebstrap mkfs.ext4 ip ssh gcc busybox"
BROWSER = "chromium-headless-shell"
PREPARE = "devtools.hosts prepare"
PACKAGES = "tests.install.downloads"
UNPACK = "tests.cluster.programs"


class Part(NamedTuple):
    name: str
    tier: str
    minutes: int  # budget on two idle cores
    needs: str = ""  # programs, and "root"
    setup: str = ""  # arguments of `python -m` that download what the part uses
    command: str = ""  # arguments of `python -m`, if the part is not run by pytest
    env: str = ""  # defaults, as NAME=VALUE words
    timeout: int = 600  # seconds per test
    alias: str = ""


def _cluster(name: str, tier: str = "long", minutes: int = 30, setup: str = PREPARE, env: str = "") -> Part:
    alias = "real processes and engines"
    return Part(f"cluster-{name}", tier, minutes, ENGINE, setup, env=env, alias=alias)


def _molecule(
    name: str, tier: str = "long", minutes: int = 30, scenario: str = "", images: str = "", env: str = ""
) -> Part:
    scenario = scenario or name
    command, alias = f"molecule test --scenario-name {scenario}", f"molecule {scenario}"
    env += " NO_COLOR=1"
    return Part(f"molecule-{name}", tier, minutes, HOSTS, f"{PREPARE} {images}", command, env, alias=alias)


def _soak(name: str, minutes: int, needs: str, env: str, alias: str) -> Part:
    return Part(name, "long", minutes, needs, env=env, timeout=2 * 60 * minutes, alias=alias)


_bare = functools.partial(_molecule, scenario="bare", images="bookworm-bare trixie-bare")
_ONLY_CUTS = "PYTEST_ADDOPTS='-k \"test_bare_hosts or every_task\"'"  # the first installs the hosts
_PARTS = (
    Part("unit", "quick", 3, timeout=180),
    Part("sim-quick", "quick", 1, timeout=180),
    Part("browser", "integration", 1, BROWSER, alias="pages in a browser"),
    _cluster("core", "integration", 5),
    _molecule("readme", "integration", 5, env="PYTEST_ADDOPTS='-k \"not test_tasks.py\"'"),
    _molecule("tasks", scenario="readme", env="PYTEST_ADDOPTS='-k test_tasks.py'")._replace(alias=""),
    Part("browser-long", "long", 5, BROWSER),
    Part("sim-scripted", "long", 30, env="SWARM_SIM_SEEDS=200"),
    Part("sim-raft", "long", 30, env="SWARM_SIM_SEEDS=200"),
    Part("sim-cluster", "long", 30, env="SWARM_SIM_SEEDS=200"),
    _cluster("api", setup=UNPACK),
    _cluster("services"),
    _cluster("faults"),
    _cluster("network", setup=UNPACK),
    _cluster("random", env="SWARM_KILL_ALL=100 SWARM_REAL_SEEDS=20"),
    Part("cluster-volumes", "long", 30, f"{ENGINE} rsync btrfs restic", PREPARE, timeout=1500),
    Part("host-faults", "long", 30, HOSTS, PREPARE, timeout=1200),
    Part("fault-notifications", "long", 45, HOSTS, PREPARE, timeout=1800),
    Part("certificates", "long", 10, "root openssl ip", UNPACK),
    Part("compose", "long", 10, "docker", setup="devtools.hosts.releases"),
    _cluster("parity", env="SWARM_PARITY_SEQUENCES=100"),
    Part("builds", "long", 15, HOSTS, "tests.cluster.builds.workstation", timeout=900),
    Part("cluster-https", "long", 25, f"{HOSTS} rsync", UNPACK),
    Part("https-role", "long", 15, HOSTS, UNPACK),
    Part("applications", "long", 15, HOSTS, "devtools.hosts.images.applications"),
    Part(
        "volume-backups", "long", 20, f"{HOSTS} restic rsync", "tests.cluster.backup_programs", timeout=1200
    ),
    Part("identities", "long", 15, HOSTS, PREPARE, timeout=1200),
    Part("image-copies", "long", 15, f"{HOSTS} skopeo", UNPACK, timeout=1200),
    Part("install", "long", 30, HOSTS, PACKAGES),
    Part("platform-ubuntu", "long", 25, HOSTS, "tests.platforms.portable_python", timeout=1800),
    Part("platform-dnf", "long", 20, HOSTS, f"{PREPARE} rocky9", timeout=1800),
    Part("upgrade-format-1", "long", 30, HOSTS, PREPARE, timeout=3600),
    Part("upgrade-format-2", "long", 30, HOSTS, PREPARE, timeout=3600),
    Part("takeover-move-20", "long", 30, HOSTS, PREPARE, timeout=3600),
    Part("takeover-move-28", "long", 30, HOSTS, PREPARE, timeout=3600),
    Part("takeover-kills-20", "long", 30, HOSTS, PREPARE, timeout=3600),
    Part("takeover-kills-28", "long", 30, HOSTS, PREPARE, timeout=3600),
    _molecule("default", images="trixie"),
    _molecule("inventory", minutes=45, images="trixie", env="SWARM_RUNS=25"),
    _bare("bare"),
    _bare("cuts-odd", env=f"SWARM_CUT_ALL=odd {_ONLY_CUTS}"),
    _bare("cuts-even", env=f"SWARM_CUT_ALL=even {_ONLY_CUTS}"),
    _molecule("reset", images="trixie"),
    _molecule("edges")._replace(setup=PACKAGES),
    _molecule("maintenance"),
    Part(
        "sanity",
        "long",
        10,
        setup="devtools.sanity --prime-venvs",
        command="devtools.sanity",
        alias="ansible-test sanity",
    ),
    Part("vm", "long", 30, MACHINES, "devtools.vm prepare", timeout=1800),
    Part("vm-selinux", "long", 30, MACHINES, "devtools.vm prepare vm-selinux", timeout=3600),
    Part(
        "vm-arm64",
        "long",
        30,
        f"{MACHINES} qemu-system-aarch64",
        "devtools.vm prepare vm-arm64",
        timeout=3600,
    ),
    Part("load", "long", 30, ENGINE, timeout=1200),
    _soak("saturated", 45, ENGINE, "SWARM_SATURATED_MINUTES=30", "half an hour saturated"),
    Part("ordinary-work", "long", 45, HOSTS, PREPARE, timeout=5400),
    _soak("screen", 70, BROWSER, "SWARM_OFFICE_MINUTES=60", "an hour on a screen"),
)
PARTS = {part.name: part for part in _PARTS}


def is_ci() -> bool:
    return os.environ.get("CI", "").lower() in ("true", "1")


@functools.cache
def find_missing(needs: str) -> str:
    """Return why this machine does not meet a part's needs, or an empty string."""
    if "root" in needs.split():
        if os.geteuid():
            return "needs root"
        if subprocess.run(["unshare", "-nm", "true"], capture_output=True, check=False).returncode:
            return "needs permission to create namespaces"
    missing = [name for name in needs.split() if name != "root" and not shutil.which(name)]
    return f"needs {', '.join(missing)}" if missing else ""
