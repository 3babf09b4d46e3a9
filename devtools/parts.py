"""The parts of the test suite and what each needs. places.py assigns pytest's tests to them."""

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
    covers: str = ""  # beginnings of the paths whose changes make a long part stale, besides its own tests

    @property
    def uses_hosts(self) -> bool:
        """Whether it may create hosts with the names and addresses of SWARM_TEST_PREFIX and _SUBNET."""
        return self.needs.startswith(HOSTS)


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
        "volume-backups", "long", 45, f"{HOSTS} restic rsync", "tests.cluster.backup_programs", timeout=1200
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


def _daemon(packages: str) -> str:
    return "".join(f"swarm_agent/{package} " for package in packages.split())


def _collection(paths: str) -> str:
    return "".join(f"collections/ansible_collections/swarm/cluster/{path} " for path in paths.split())


_RAFT = _daemon("raft/ store/")
_CONTROL = _daemon("control/ objects/")
_AGENT = _daemon("agent/ dispatcher/")
_MEMBER = _daemon("node/ manager/ ca/ rpc/ files/ config.py daemon.py")
_NETWORK = _daemon("network/ netd/")
_LOOP = _daemon("process/ connections/ daemon.py")
_VOLUMES = _daemon("volumes/ control/volumes/ cli/volumes/ dispatcher/volume_steps.py agent/volume_")
_FINDINGS = _daemon("notifications/ control/diagnostics/") + _collection(
    "roles/swarm_agent/tasks/silence.yml"
)
_PROXY = _daemon("reverse_proxy/")
_DASHBOARD = _daemon("dashboard/ api/dashboard/")
_SIMULATION = "tests/lib/ tests/sim/ " + _RAFT
_ROLES = _collection("roles/ playbooks/") + "site.yml molecule/shared/ molecule/conftest.py "
_UNITS = _collection("roles/swarm_agent/templates/")
_PACKAGING = "pyproject.toml requirements.lock galaxy.yml " + _collection("tools/")
_PLATFORMS = _collection(
    "roles/swarm_engine/ plugins/modules/swarm_packages.py plugins/module_utils/_programs.py"
)
_FORMATS = _daemon("migrations/ objects/stored/ objects/features.py raft/log/")
_FORMATS += _collection("playbooks/upgrade.yml plugins/modules/swarm_migration.py")
_TAKEOVER = (
    "tests/takeover/ " + _daemon("takeover/") + _collection("playbooks/migrate.yml playbooks/tasks/migrate")
)
_COVERS = {
    "molecule-tasks": "molecule/readme/ " + _UNITS + _daemon("api/docker/ agent/attached/ network/dns"),
    "browser-long": _DASHBOARD,
    "sim-scripted": _SIMULATION + _CONTROL + _AGENT + _MEMBER + _daemon("certificates/"),
    "sim-raft": _SIMULATION,
    "sim-cluster": _SIMULATION + _CONTROL + _AGENT + _MEMBER + _FINDINGS + _daemon("autoscale/"),
    "cluster-api": _AGENT
    + _daemon("api/ http/ cli/ observe/ compose/ dashboard/ deployments/ discovery/")
    + _collection("plugins/"),
    "cluster-services": _CONTROL + _AGENT + _NETWORK,
    "cluster-faults": _RAFT + _MEMBER,
    "cluster-network": _NETWORK,
    "cluster-random": _RAFT,
    "cluster-volumes": _VOLUMES,
    "host-faults": "tests/faults/ " + _AGENT + _NETWORK + _FINDINGS + _daemon("host/"),
    "fault-notifications": "tests/faults/ " + _FINDINGS,
    "certificates": _daemon("certificates/"),
    "compose": _daemon("compose/"),
    "cluster-parity": "tests/parity/ " + _daemon("api/docker/ agent/attached/ network/dns"),
    "builds": "tests/cluster/builds/ "
    + _daemon("builds/ images/ cli/images/")
    + _collection("plugins/modules/swarm_stack.py plugins/action/swarm_stack.py"),
    "cluster-https": "tests/cluster/https/ " + _PROXY + _daemon("autoscale/"),
    "https-role": _PROXY + _collection("roles/swarm_agent/tasks/proxy") + _UNITS,
    "applications": "tests/cluster/applications/ " + _NETWORK,
    "volume-backups": _VOLUMES
    + _daemon("manager/state_backup.py manager/backup.py cli/backups.py api/extensions/backup")
    + _collection("playbooks/backup.yml playbooks/restore.yml plugins/modules/swarm_volume_"),
    "identities": _daemon("access/ policy/ api/identities/ cli/identities/"),
    "image-copies": _daemon("upstream/ images/") + _collection("plugins/modules/swarm_image_backup.py"),
    "install": _PACKAGING,
    "platform-ubuntu": _PLATFORMS + _PACKAGING,
    "platform-dnf": _PLATFORMS + _PACKAGING,
    "upgrade-format-1": _FORMATS,
    "upgrade-format-2": _FORMATS,
    "takeover-move-20": _TAKEOVER,
    "takeover-move-28": _TAKEOVER,
    "takeover-kills-20": _TAKEOVER,
    "takeover-kills-28": _TAKEOVER,
    "molecule-default": "molecule/default/ " + _ROLES + _collection("plugins/"),
    "molecule-inventory": "molecule/inventory/ " + _ROLES,
    "molecule-bare": "molecule/bare/ " + _ROLES + _PLATFORMS + _PACKAGING,
    "molecule-cuts-odd": "molecule/bare/ " + _collection("roles/"),
    "molecule-cuts-even": "molecule/bare/ " + _collection("roles/"),
    "molecule-reset": "molecule/reset/ " + _ROLES,
    "molecule-edges": "molecule/edges/ " + _ROLES,
    "molecule-maintenance": "molecule/maintenance/ " + _ROLES,
    "sanity": "devtools/sanity.py " + _collection("plugins/ meta/ tests/"),
    "vm": "devtools/vm/ " + _UNITS + _daemon("node/shutdown.py") + _collection("playbooks/reboot.yml"),
    "vm-selinux": "devtools/vm/ " + _UNITS + _collection("roles/swarm_agent/files/"),
    "vm-arm64": "devtools/vm/ requirements.lock " + _daemon("process/syscalls.py network/kernel/"),
    "load": _AGENT + _NETWORK,
    "saturated": _LOOP + _daemon("raft/ dispatcher/"),
    "ordinary-work": _FINDINGS,
    "screen": _DASHBOARD,
}
PARTS = {part.name: part._replace(covers=_COVERS.get(part.name, "")) for part in _PARTS}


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
