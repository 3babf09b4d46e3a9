"""The part of each test that has no marker. The markers ``host`` and ``engine`` move one to ``cluster-core``.

These folders of ``tests`` need root, and most are described in ``tests/hosts.md``:

- ``access``: identities over SSH and TLS.
- ``example``: the repository in ``examples/ansible``, its Molecule scenario, and ``examples/pull``.
- ``faults``: the catalogue of host faults.
- ``getting_started``: the commands of the README, the quick start and the tutorial, on bare hosts.
- ``install``: each way to install the package and the collection.
- ``load``: swarms under load, and soaks.
- ``operations``: a user's operations in random order.
- ``platforms`` and ``vm``: the playbooks on imitated distributions, and on virtual machines.
- ``repository``: an ordinary Ansible repository with two environments, Vault and sudo.
- ``servers``: a site whose servers are lost, rebooted and replaced.
- ``takeover``: migrations from a real Docker Swarm.
- ``upgrade``: upgrades from released commits.
- ``vendors``: WordPress, etcd, Sentinel and nginx under Compose and in a swarm, and a whole site's recovery.
"""

# The parts to which the marker `slow` moves a test.
LONG_PARTS = {"unit": "unit-long", "sim-quick": "sim-long", "browser": "browser-long"}

# Prefixes of test ids. The longest match decides, unless the test has a `part` marker.
PLACES = {
    "tests/": "unit",
    "tests/unit/core/api/test_flags_table.py::test_every_flag": "cluster-core",  # needs the docker CLI
    "tests/browser/": "browser",
    "tests/example/test_on_hosts.py": "molecule-example",
    "tests/example/test_pull.py": "repository",
    "tests/getting_started/test_on_hosts.py": "getting-started",
    "tests/install/": "platforms",
    "tests/operations/": "operations",
    "tests/repository/": "repository",
    "tests/servers/": "servers",
    "tests/vendors/": "vendors",
    "tests/vm/": "vm",
    "tests/load/": "load",
    "tests/load/test_office_screen.py": "browser-long",
    "tests/sim/": "sim-quick",
    "tests/cluster/": "cluster-core",
    "tests/cluster/test_access.py": "cluster-api",
    "tests/cluster/test_alerts.py": "programs",
    "tests/cluster/test_api_clients.py": "cluster-api",
    "tests/cluster/test_current_docker.py": "cluster-api",
    "tests/cluster/test_dashboard_live.py": "cluster-api",
    "tests/cluster/test_distant_client.py": "programs",
    "tests/cluster/test_flags.py": "cluster-api",
    "tests/cluster/test_kept_connections.py": "cluster-api",
    "tests/cluster/test_machine_engine.py": "cluster-api",
    "tests/cluster/test_modules.py": "cluster-api",
    "tests/cluster/test_observing.py": "cluster-api",
    "tests/cluster/test_stacks.py": "cluster-api",
    "tests/cluster/test_port_forward.py": "cluster-api",
    "tests/cluster/test_task_exec.py": "cluster-api",
    "tests/cluster/test_containers.py": "cluster-services",
    "tests/cluster/test_contents.py": "cluster-services",
    "tests/cluster/test_fencing.py": "cluster-services",
    "tests/cluster/test_orchestration.py": "cluster-services",
    "tests/cluster/test_planted_secrets.py": "cluster-services",
    "tests/cluster/test_certificates.py": "cluster-faults",
    "tests/cluster/test_external_ca.py": "cluster-faults",
    "tests/cluster/test_half_a_manager.py": "cluster-faults",
    "tests/cluster/test_host_faults.py": "cluster-faults",
    "tests/cluster/test_keys.py": "cluster-faults",
    "tests/cluster/test_membership.py": "cluster-faults",
    "tests/cluster/test_raft_real_time.py": "programs",
    "tests/cluster/test_raft_thread.py": "cluster-faults",
    "tests/cluster/test_rescue.py": "cluster-faults",
    "tests/cluster/test_rpc_strangers.py": "programs",
    "tests/cluster/test_silence.py": "cluster-faults",
    "tests/cluster/test_stopped_engine.py": "cluster-faults",
    "tests/cluster/test_storms.py": "cluster-faults",
    "tests/cluster/test_attached_containers.py": "cluster-network",
    "tests/cluster/test_cut_off.py": "cluster-network",
    "tests/cluster/test_doctor.py": "cluster-network",
    "tests/cluster/test_encrypted_networks.py": "cluster-network",
    "tests/cluster/test_host_networks.py": "cluster-network",
    "tests/cluster/test_lan.py": "cluster-network",
    "tests/cluster/test_networks.py": "cluster-network",
    "tests/cluster/test_ports.py": "cluster-network",
    "tests/cluster/test_task_identity.py": "cluster-network",
    "tests/cluster/test_raft_processes.py": "programs",
    "tests/cluster/test_selinux_policy.py": "programs",
    "tests/cluster/network/": "cluster-network",
    "tests/cluster/network/test_data_path.py": "cluster-core",
    "tests/cluster/network/test_start_cost.py": "cluster-core",
    "tests/cluster/network/test_watch.py": "cluster-core",
}
