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
    workers: int = 2  # with ``split``; at most two if each has a lab
    covers: str = ""  # beginnings of the paths whose changes make the part stale, besides its own tests
    measures: bool = False  # whether other work on the machine would change its results

    @property
    def runs_alone(self) -> bool:
        return self.measures or self.tier == "optional"

    @property
    def uses_hosts(self) -> bool:
        """Whether it may create hosts with the names and addresses of SWARM_TEST_PREFIX and _SUBNET."""
        return self.needs.startswith(HOSTS)


def _cluster(name: str, minutes: int, needs: str = ENGINE, **fields: Any) -> Part:
    fields = {"setup": PREPARE, "split": "loadfile", **fields}
    return Part(f"cluster-{name}", "long", minutes, needs, **fields)


def _molecule(name: str, minutes: int, scenario: str = "", env: str = "", **fields: Any) -> Part:
    scenario = scenario or name
    command = f"molecule test --scenario-name {scenario}"
    fields = {"tier": "long", "setup": PREPARE, "env": f"{env} NO_COLOR=1", **fields}
    return Part(f"molecule-{name}", minutes=minutes, needs=HOSTS, command=command, **fields)


def _daemon(packages: str) -> str:
    return "".join(f"swarm_agent/{package} " for package in packages.split())


def _core(packages: str) -> str:
    return "".join(f"swarm_agent/core/{package} " for package in packages.split())


def _collection(paths: str) -> str:
    return "".join(f"collections/ansible_collections/swarm/cluster/{path} " for path in paths.split())


_RAFT = _core("raft/ store/")
_DATA_DECISIONS = _daemon(
    "data/departures/ data/failover/ data/host_names/ data/map/ data/operations/ data/placement/ "
    "data/backups/control/ data/backups/restore/ data/engine/ data/kinds/ data/policy/"
)
_DEPLOYMENTS = _daemon("stacks/deployments/ stacks/leader/ stacks/planning/")
_DEPLOYMENTS += _core("control/private_ports.py control/start_checks.py")
_SCHEDULER = _daemon(
    "core/control/scheduler/ core/control/orchestrator/upgrades.py core/control/slot_volumes.py data/placement/"
)
_CONTROL = _core("control/ objects/ store/") + _DATA_DECISIONS + _DEPLOYMENTS
_CONTROL += _daemon("status/ data/findings/ diagnostics/findings/ https/control/ takeover/guard.py wiring/")
_TASKS = _daemon("core/agent/tasks/ data/node/ https/node/")
_DISPATCHER = _daemon("core/dispatcher/ data/leader/ https/control/")
_AGENT = _daemon("core/agent/ diagnostics/node/ images/image_cleanup.py wiring/") + _TASKS + _DISPATCHER
_LOOP = _core("system/ http/ daemon.py") + _daemon("daemon.py")
_MEMBER = _LOOP + _core("node/ manager/ ca/ rpc/ environment.py extensions.py config.py")
_MEMBER += _daemon(
    "wiring/ data/backups/leader/ diagnostics/leader/ diagnostics/views/ images/image_sources.py"
)
_NETWORK = _core("network/ netd/") + _daemon("netd/")
_API = _daemon(
    "core/api/ access/api/ data/api/ data/backups/api/ diagnostics/api/ https/api/ images/api/ stacks/api/"
)
_API += _daemon("authorization/ status/")
_DOCKER_API = _core("api/docker/ agent/attached/ network/dns") + _daemon("images/api/distribution.py")
_VOLUMES = _daemon("data/ cli/volumes/ wiring/ core/store/rehearsal.py")
_BACKUPS = _daemon("data/backups/ core/manager/backup.py cli/backups.py")
_BACKUPS += _collection("playbooks/backup.yml playbooks/restore.yml plugins/modules/swarm_volume_")
_IMAGES = "tests/cluster/builds/ " + _daemon("images/ cli/images/")
_IMAGES += _collection(
    "plugins/module_utils/_stack plugins/action/swarm_stack.py plugins/modules/swarm_image_"
)
_FINDINGS = _daemon("diagnostics/notifications/ diagnostics/findings/ data/findings/ status/")
_FINDINGS += _daemon("https/control/route_findings.py stacks/deployments/service_state.py")
_FINDINGS += _collection("roles/swarm_agent/tasks/silence.yml")
_PROXY = _daemon("https/")
_DASHBOARD = _daemon("diagnostics/dashboard/ diagnostics/api/dashboard/")
_SIMULATION = "tests/lib/ tests/sim/ " + _RAFT
_ROLES = _collection("roles/ playbooks/") + "site.yml molecule/shared/ molecule/conftest.py "
_UNITS = _collection("roles/swarm_agent/templates/")
_PACKAGING = "pyproject.toml setup.py MANIFEST.in requirements.lock galaxy.yml " + _collection("tools/")
_PLATFORMS = _collection(
    "roles/swarm_engine/ plugins/modules/swarm_packages.py plugins/module_utils/_programs.py"
)
_FORMATS = _core("migrations/ objects/stored/ objects/features.py raft/log/")
_FORMATS += _collection("playbooks/upgrade.yml plugins/modules/swarm_migration.py")
_FORMATS += _collection("playbooks/tasks/migrate_agents.yml plugins/plugin_utils/migration_plan.py")
_TAKEOVER = "tests/takeover/ " + _daemon("takeover/") + _collection("playbooks/migrate.yml")
_PREINSTALLED = "SWARM_TEST_PREINSTALLED=1"  # see devtools/hosts/preinstall.py
_BARE = f"{PREPARE}, devtools.hosts.mirror"
_ONLY_CUTS = "PYTEST_ADDOPTS='-k \"test_bare_hosts or every_task\"'"  # the first installs the hosts

LINT = Part("lint", "quick", 2, command="devtools.lint")  # not in PARTS: ./run asks for it with --lint
_CI = (
    Part("unit", "quick", 5, timeout=180),
    Part("sim-quick", "quick", 3, timeout=180),
    Part("browser", "integration", 1, BROWSER),
    _cluster(
        "core",
        6,
        f"{ENGINE} rsync restic {_UNPACKERS}",
        split="",
        setup=f"{UNPACK} pebble haproxy, {_BUILDX}",
    )._replace(tier="integration"),
    _molecule("readme", 7, tier="integration", env="PYTEST_ADDOPTS='-k \"not test_tasks.py\"'"),
)
_WITHOUT_HOSTS = (
    Part(
        "unit-long",
        "long",
        5,
        covers=_PACKAGING + _ROLES + _collection("plugins/") + "swarm_agent/",
    ),
    Part(
        "sim-long",
        "long",
        20,
        env="SWARM_SIM_SEEDS=6 SWARM_VOLUME_SEEDS=4",
        covers=_SIMULATION
        + _CONTROL
        + _AGENT
        + _MEMBER
        + _FINDINGS
        + _API
        + _daemon("https/certificates/ cli/stacks/")
        + _collection("plugins/module_utils/"),
    ),
    Part(
        "mutation",
        "optional",
        20,
        command="devtools.mutation",
        covers="devtools/mutation tests/unit/data/ tests/unit/stacks/deployments/ "
        + _DATA_DECISIONS
        + _DEPLOYMENTS
        + _RAFT
        + _core("ca/ control/ dispatcher/ network/model/"),
    ),
    Part(
        "raft-conditions",
        "optional",
        5,
        command="devtools.mutation --conditions",
        covers="devtools/mutation tests/lib/raft_ tests/unit/core/raft/ " + _core("raft/core/"),
    ),
    Part("browser-long", "long", 4, BROWSER, covers=_DASHBOARD),
    Part(
        "sanity",
        "long",
        5,
        setup="devtools.sanity --prime-venvs",
        command="devtools.sanity",
        covers="devtools/sanity.py devtools/galaxy_import.py devtools/locks/galaxy. galaxy.yml "
        + _collection("plugins/ meta/ tests/ tools/"),
    ),
)
_FEATURES = (
    _cluster(
        "api",
        9,
        HOSTS,
        setup=f"{UNPACK}, devtools.hosts.releases",
        env=_PREINSTALLED,
        covers="examples/monitoring/ docs/alerts.yml docs/grafana.json "
        + _AGENT
        + _API
        + _DEPLOYMENTS
        + _core("http/ discovery/ store/policies.py")
        + _daemon("access/ authorization/ cli/ diagnostics/ stacks/ status/ takeover/api/")
        + _collection("plugins/")
        + "tests/unit/stacks/compose/generated_projects.py ",
    ),
    _cluster(
        "services",
        11,
        f"{HOSTS} skopeo",
        setup=f"{UNPACK}, {_BUILDX}, devtools.hosts.images.notes",
        timeout=1200,
        covers="examples/notes/app/ " + _CONTROL + _AGENT + _NETWORK + _IMAGES,
    ),
    _cluster("faults", 9, ENGINE, env="SWARM_KILL_ALL=10", covers=_RAFT + _MEMBER),
    _cluster(
        "network",
        18,
        HOSTS,
        setup=f"{UNPACK}, devtools.hosts.images.applications",
        covers="tests/cluster/applications/ "
        + _NETWORK
        + _collection("roles/swarm_agent/files/swarm_agent.cil"),
    ),
    _cluster(
        "projects",
        8,
        HOSTS,
        setup=f"{PREPARE}, devtools.hosts.images.projects",
        split="",
        timeout=1800,
        covers="tests/cluster/projects/ devtools/hosts/images/projects.py "
        + _SCHEDULER
        + _TASKS
        + _daemon("stacks/compose/ cli/stacks/"),
    ),
    Part(
        "vendors",
        "long",
        20,
        HOSTS,
        f"{_RESTIC}, devtools.hosts.images.vendors",
        env=_PREINSTALLED,
        timeout=2400,
        covers="tests/vendors/ devtools/hosts/images/vendors.py "
        + _NETWORK
        + _VOLUMES
        + _BACKUPS
        + _SCHEDULER
        + _TASKS
        + _DEPLOYMENTS
        + _daemon("stacks/compose/"),
    ),
    _cluster(
        "parity",
        6,
        env="SWARM_PARITY_SEQUENCES=10",
        split="",
        covers="tests/parity/ " + _DOCKER_API,
    ),
    _cluster(
        "volumes",
        18,
        f"{HOSTS} rsync btrfs restic",
        setup=f"{UNPACK}, {_RESTIC}, devtools.hosts.images.vendors, devtools.hosts.images.stores",
        env=_PREINSTALLED,
        timeout=1500,
        covers="tests/cluster/stores/ devtools/hosts/images/rabbitmq.py devtools/hosts/images/stores.py "
        + _VOLUMES
        + _BACKUPS,
    ),
    Part(
        "restic",
        "long",
        9,
        "root ssh docker",
        _RESTIC,
        split="worksteal",
        workers=6,
        covers=_BACKUPS + _daemon("data/node/"),
    ),
    Part(
        "backup-methods",
        "long",
        5,
        "root restic",
        f"{_RESTIC}, tests.cluster.database_programs",
        split="worksteal",
        covers=_daemon("data/backups/methods/ data/backups/node/ data/backups/repository/ data/node/")
        + "tests/lib/live_backups.py",
    ),
    Part(
        "https",
        "long",
        10,
        f"{HOSTS} rsync node {BROWSER}",
        UNPACK,
        env=_PREINSTALLED,
        split="loadfile",
        covers="tests/cluster/https/ "
        + _PROXY
        + _UNITS
        + _daemon("core/control/autoscale/ stacks/deployments/release_ stacks/leader/")
        + _collection("roles/swarm_agent/tasks/proxy"),
    ),
)
_FAULTS = (
    Part(
        "host-faults",
        "long",
        20,
        HOSTS,
        PREPARE,
        env=_PREINSTALLED,
        timeout=1800,
        split="loadgroup",
        covers="tests/faults/ " + _AGENT + _NETWORK + _FINDINGS + _core("environment.py system/addresses.py"),
    ),
    Part(
        "servers",
        "long",
        40,
        HOSTS,
        f"{_RESTIC}, tests.servers prepare",
        env=_PREINSTALLED,
        timeout=2400,
        covers="tests/servers/ "
        + _VOLUMES
        + _ROLES
        + _SCHEDULER
        + _core("control/node_removal.py dispatcher/fencing.py agent/tasks/lease.py node/shutdown.py"),
        measures=True,
    ),
    Part(
        "load",
        "long",
        5,
        ENGINE,
        timeout=1200,
        split="loadgroup",
        covers=_AGENT + _NETWORK + _LOOP,
        measures=True,
    ),
    Part(
        "soak",
        "optional",
        130,
        f"{HOSTS} {BROWSER}",
        PREPARE,
        env="SWARM_SATURATED_MINUTES=30 SWARM_OFFICE_MINUTES=60",
        timeout=8400,
        covers=_LOOP + _FINDINGS + _DASHBOARD + _DISPATCHER + _core("raft/"),
    ),
    Part(
        "operations",
        "optional",
        200,
        f"{HOSTS} restic",
        f"{UNPACK} pebble, tests.getting_started.world",
        timeout=14400,
        covers="tests/operations/ tests/faults/catalogue.py examples/notes/ swarm_agent/ " + _ROLES,
    ),
)
_RELEASES = (
    Part(
        "getting-started",
        "long",
        32,
        HOSTS,
        f"{UNPACK} pebble, tests.getting_started.world",
        timeout=3600,
        covers="docs/getting-started.md docs/quick-start.md docs/hosts.md "
        "examples/notes/ tests/getting_started/ " + _PACKAGING + _ROLES + _daemon("cli/ stacks/compose/"),
    ),
    Part(
        "platforms",
        "long",
        15,
        HOSTS,
        f"{PACKAGES}, tests.platforms.portable_python, {PREPARE} rocky9",
        timeout=1800,
        split="loadgroup",
        covers="tests/platforms/ " + _PLATFORMS + _PACKAGING,
    ),
    Part(
        "upgrade",
        "long",
        24,
        HOSTS,
        f"{PREPARE} engine28-ubuntu, {_RESTIC}, tests.servers prepare, devtools.hosts.releases",
        timeout=3600,
        split="loadgroup",
        covers="tests/upgrade/stack.yml tests/servers/ devtools/released.py "
        + _FORMATS
        + _collection("playbooks/restore.yml playbooks/tasks/restored.yml"),
    ),
    Part(
        "takeover",
        "long",
        30,
        HOSTS,
        PREPARE,
        timeout=3600,
        covers=_TAKEOVER,
    ),
)
_MOLECULE = (
    _molecule(
        "default",
        25,
        setup=f"{PREPARE} trixie",
        env="SWARM_RUNS=0",
        covers="molecule/default/ molecule/inventory/ " + _ROLES + _collection("plugins/"),
    ),
    _molecule(
        "workloads",
        15,
        env=_PREINSTALLED,
        covers="molecule/workloads/ "
        + _collection("roles/swarm_workloads/ playbooks/site.yml plugins/module_utils/_workload")
        + _collection("plugins/action/swarm_workloads.py plugins/module_utils/_service"),
    ),
    _molecule("edges", 30, setup=PACKAGES, covers="molecule/edges/ " + _ROLES),
    _molecule(
        "maintenance",
        18,
        setup=f"{PREPARE} trixie",
        covers="molecule/maintenance/ molecule/readme/tests/ molecule/reset/ " + _ROLES + _DOCKER_API,
    ),
    Part(
        "molecule-example",
        "long",
        10,
        HOSTS,
        PREPARE,
        timeout=2400,
        covers="examples/ansible/ devtools/hosts/images/debian.py "
        + _ROLES
        + _PACKAGING
        + _collection("plugins/"),
    ),
    Part(
        "repository",
        "long",
        14,
        HOSTS,
        f"{PREPARE}, tests.example.pull_downloads",
        timeout=2400,
        covers="tests/repository/ tests/example/pull_ examples/pull/ examples/ansible/ "
        + _ROLES
        + _collection("plugins/"),
    ),
    _molecule("bare", 18, setup=_BARE, covers="molecule/bare/ " + _ROLES + _PLATFORMS + _PACKAGING),
    _molecule(
        "cuts",
        60,
        scenario="bare",
        tier="optional",
        setup=_BARE,
        env=f"SWARM_CUT_ALL=1 {_ONLY_CUTS}",
        covers="molecule/bare/ " + _collection("roles/"),
    ),
)
_EMULATED = (
    Part(
        "vm",
        "optional",
        30,
        MACHINES,
        "devtools.vm prepare",
        timeout=1800,
        covers="devtools/vm/ " + _UNITS + _core("node/shutdown.py") + _collection("playbooks/reboot.yml"),
    ),
    Part(
        "vm-current",
        "optional",
        40,
        f"{MACHINES} dockerd",
        "devtools.vm prepare vm-current",
        timeout=3600,
        covers="devtools/vm/ devtools/hosts/demo.py "
        + _UNITS
        + _daemon("core/agent/usage/ core/network/kernel/ data/node/freezer.py")
        + _collection("playbooks/files/test_host/ plugins/plugin_utils/local_engine.py"),
    ),
    Part(
        "vm-selinux",
        "optional",
        30,
        MACHINES,
        "devtools.vm prepare vm-selinux",
        timeout=3600,
        covers="devtools/vm/ " + _UNITS + _collection("roles/swarm_agent/files/"),
    ),
    Part(
        "vm-arm64",
        "optional",
        30,
        f"{MACHINES} qemu-system-aarch64",
        "devtools.vm prepare vm-arm64",
        timeout=3600,
        covers="devtools/vm/ requirements.lock " + _core("system/syscalls.py network/kernel/"),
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
