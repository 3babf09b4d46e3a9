"""The parts of the test suite and what each needs. places.py assigns pytest's tests to them."""

import functools
import os
import shutil
import subprocess
from typing import Any, NamedTuple

ENGINE = "root dockerd docker nft conntrack iptables ip gcc busybox openssl curl wireguard-go sysctl"
HOSTS = f"{ENGINE} apt-get ssh"
MACHINES = "root qemu-system-x86_64 mmdebstrap mkfs.ext4 ip ssh gcc busybox"
_UNPACKERS = "apt-get zstd"  # for the downloads of a part without test hosts
BROWSER = "chromium-headless-shell"
OLDEST_PYTHON = "/usr/bin/python3.11"
PREPARE = "devtools.hosts prepare"
PACKAGES = "tests.install.downloads"
UNPACK = "tests.cluster.programs"
_RESTIC = "tests.cluster.backup_programs"
_BUILDX = "tests.cluster.builds.workstation"
TIERS = ("quick", "integration", "long", "optional")  # an optional part runs only by name


class Part(NamedTuple):
    name: str
    tier: str
    minutes: int  # budget on two idle cores
    needs: str = ""  # programs, and "root"
    setup: str = ""  # arguments of `python -m` that download what the part uses; commas separate several
    command: str = ""  # arguments of `python -m`, if the part is not run by pytest
    env: str = ""  # defaults, as NAME=VALUE words
    timeout: int = 600  # seconds per test
    split: str = ""  # pytest-xdist's --dist, if the tests mostly wait
    lab: bool = True  # False: its programs are short-lived, and need neither an engine nor hosts
    measures: bool = False  # whether other work on the machine would change its results

    @property
    def runs_alone(self) -> bool:
        return self.measures or self.tier == "optional"

    @property
    def only_computes(self) -> bool:
        """Whether it has no daemons, hosts or browser to wait for, and so keeps every core busy."""
        return not (self.lab and self.needs)

    @property
    def uses_hosts(self) -> bool:
        """Whether it may create hosts with the names and addresses of SWARM_TEST_PREFIX and _SUBNET."""
        return self.needs.startswith(HOSTS)


def _cluster(name: str, minutes: int, needs: str = ENGINE, **fields: Any) -> Part:
    fields = {"setup": PREPARE, **fields}
    return Part(f"cluster-{name}", "long", minutes, needs, **fields)


def _molecule(name: str, minutes: int, scenario: str = "", env: str = "", **fields: Any) -> Part:
    scenario = scenario or name
    command = f"molecule test --scenario-name {scenario}"
    fields = {"tier": "long", "setup": PREPARE, "env": f"{env} NO_COLOR=1", **fields}
    return Part(f"molecule-{name}", minutes=minutes, needs=HOSTS, command=command, **fields)


_PREINSTALLED = "SWARM_TEST_PREINSTALLED=1"  # see devtools/hosts/preinstall.py
_BARE = f"{PREPARE}, devtools.hosts.mirror"
_ONLY_CUTS = "PYTEST_ADDOPTS='-k \"test_new_worker or every_task\"'"  # the first adds the worker

LINT = Part("lint", "quick", 2, command="devtools.lint")  # not in PARTS: ./run asks for it with --lint
_CI = (
    Part("unit", "quick", 5, timeout=180),
    Part("sim-quick", "quick", 3, timeout=180),
    Part("browser", "integration", 1, BROWSER),
    _cluster(
        "core",
        3,
        f"{ENGINE} rsync restic {_UNPACKERS}",
        setup=f"{UNPACK} pebble haproxy, {_BUILDX}",
    )._replace(tier="integration"),
    _molecule("readme", 4, tier="integration", setup=f"{PREPARE}, devtools.hosts.package_index"),
)
_WITHOUT_HOSTS = (
    Part("unit-long", "long", 5),
    Part(
        "python3.11",
        "long",
        4,
        OLDEST_PYTHON,
        setup="devtools.oldest_python prepare",
        command="devtools.oldest_python",
        lab=False,
    ),
    Part("sim-long", "long", 20),
    Part(
        "programs",
        "long",
        8,
        f"{ENGINE} ssh rsync btrfs restic rclone skopeo node {BROWSER}",
        f"{UNPACK}, {_RESTIC}",
        lab=False,
    ),
    Part("restic", "long", 7, "root ssh docker", _RESTIC, lab=False),
    Part(
        "backup-methods", "long", 3, "root restic", f"{_RESTIC}, tests.cluster.database_programs", lab=False
    ),
    Part("mutation", "optional", 20, command="devtools.mutation"),
    Part("data-guards", "optional", 10, command="devtools.mutation data data-node --operands"),
    Part("raft-conditions", "optional", 5, command="devtools.mutation --conditions"),
    Part("browser-long", "long", 4, BROWSER),
    Part("sanity", "long", 5, setup="devtools.sanity --prime-venvs", command="devtools.sanity"),
)
_FEATURES = (
    _cluster("api", 11, HOSTS, setup=f"{UNPACK}, devtools.hosts.releases", env=_PREINSTALLED),
    _cluster(
        "services",
        10,
        f"{HOSTS} skopeo",
        setup=f"{UNPACK}, {_BUILDX}, devtools.hosts.images.notes",
        timeout=1200,
    ),
    _cluster("faults", 10, ENGINE),
    _cluster("network", 16, HOSTS, setup=UNPACK),
    _cluster("projects", 7, HOSTS, setup=f"{PREPARE}, devtools.hosts.images.projects", timeout=1800),
    Part(
        "vendors",
        "long",
        11,
        HOSTS,
        f"{_RESTIC}, devtools.hosts.images.vendors",
        env=_PREINSTALLED,
        timeout=2400,
    ),
    _cluster("parity", 4, env="SWARM_PARITY_SEQUENCES=10"),
    _cluster(
        "volumes",
        20,
        f"{HOSTS} rsync btrfs restic rclone",
        setup=f"{UNPACK}, {_RESTIC}, devtools.hosts.images.vendors, devtools.hosts.images.stores",
        env=_PREINSTALLED,
        timeout=1500,
    ),
    Part("https", "long", 13, f"{HOSTS} rsync", UNPACK, env=_PREINSTALLED),
)
_FAULTS = (
    Part("host-faults", "long", 13, HOSTS, PREPARE, env=_PREINSTALLED, timeout=1800),
    Part(
        "servers",
        "long",
        12,
        HOSTS,
        f"{_RESTIC}, tests.servers prepare",
        env=_PREINSTALLED,
        timeout=2400,
    ),
    Part("load", "long", 4, ENGINE, timeout=1200, split="loadgroup", measures=True),
    Part(
        "soak",
        "optional",
        130,
        f"{HOSTS} {BROWSER}",
        PREPARE,
        env="SWARM_SATURATED_MINUTES=30 SWARM_OFFICE_MINUTES=60",
        timeout=8400,
    ),
    Part(
        "operations",
        "optional",
        200,
        f"{HOSTS} restic",
        f"{UNPACK} pebble, tests.getting_started.world",
        timeout=14400,
    ),
)
_RELEASES = (
    Part("getting-started", "long", 20, HOSTS, f"{UNPACK} pebble, tests.getting_started.world", timeout=3600),
    Part(
        "platforms",
        "long",
        12,
        HOSTS,
        f"{PACKAGES}, tests.platforms.portable_python, {PREPARE} rocky9",
        timeout=1800,
    ),
    Part(
        "upgrade",
        "long",
        16,
        HOSTS,
        f"{PREPARE}, {_RESTIC}, tests.servers prepare, devtools.hosts.releases",
        timeout=3600,
    ),
    Part("takeover", "long", 10, HOSTS, PREPARE, timeout=3600),
)
_MOLECULE = (
    _molecule("default", 22, setup=_BARE),
    _molecule("edges", 8, setup=f"{PREPARE} trixie"),
    Part("molecule-example", "long", 4, HOSTS, PREPARE, timeout=2400),
    Part(
        "repository",
        "long",
        5,
        HOSTS,
        f"{PREPARE}, tests.example.pull_downloads",
        env=_PREINSTALLED,
        timeout=2400,
    ),
    _molecule("cuts", 60, "default", f"SWARM_CUT_ALL=1 {_ONLY_CUTS}", tier="optional", setup=_BARE),
)
_EMULATED = (
    Part("vm", "optional", 30, MACHINES, "devtools.vm prepare", timeout=1800),
    Part("vm-current", "optional", 40, f"{MACHINES} dockerd", "devtools.vm prepare vm-current", timeout=3600),
    Part("vm-selinux", "optional", 30, MACHINES, "devtools.vm prepare vm-selinux", timeout=3600),
    Part(
        "vm-arm64",
        "optional",
        30,
        f"{MACHINES} qemu-system-aarch64",
        "devtools.vm prepare vm-arm64",
        timeout=3600,
    ),
)
PARTS = {
    part.name: part
    for part in (*_CI, *_WITHOUT_HOSTS, *_FEATURES, *_FAULTS, *_RELEASES, *_MOLECULE, *_EMULATED)
}


def is_ci() -> bool:
    return os.environ.get("CI", "").lower() in ("true", "1")


@functools.cache
def find_missing(needs: str) -> str:
    """Return why this machine does not meet a part's needs, or an empty string."""
    if "root" in needs.split():
        if os.geteuid():
            return "needs root"
        if subprocess.run(["env", "unshare", "-nm", "true"], capture_output=True, check=False).returncode:
            return "needs permission to create namespaces"
    missing = [name for name in needs.split() if name != "root" and not shutil.which(name)]
    return f"needs {', '.join(missing)}" if missing else ""
