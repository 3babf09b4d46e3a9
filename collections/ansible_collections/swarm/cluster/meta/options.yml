---
# The options of the playbooks, which users give with --extra-vars. The playbooks check them, and docs/reference/variables.md lists them.
site:
  cluster_remove_last_proxy: &remove_last_proxy
    description: Remove the last proxy host although services have routes, which then become unreachable.
    type: bool
    default: false
  cluster_move_data: &move_data
    description: Make C(swarm_agent_volumes) true by default in this run, so that the data of absent hosts can move.
    type: bool
    default: false
  cluster_timeout:
    description: Timeout for moving or restoring the data of absent and lost hosts, in seconds.
    type: int
    default: 3600
scale:
  cluster_move_data: *move_data
  cluster_remove_last_proxy: *remove_last_proxy
  cluster_remove:
    description: Host names or ids of nodes to drain and remove, separated by commas. They must not be in the inventory.
    type: list
    elements: str
  cluster_timeout:
    description: Drain timeout for each node, in seconds. Moving data has 3600 by default.
    type: int
    default: 600
upgrade:
  cluster_backup:
    description: For an upgrade from a release before 0.13, the backup to write first, as in C(backup.yml).
    type: path
  cluster_backup_key:
    description: That backup's key, as in C(backup.yml).
    type: path
  cluster_restart_leased:
    description: >-
      Whether an upgrade from a release before 0.13 may kill the tasks that have a lease. They start again when
      the swarm has a leader.
    type: bool
    default: false
  cluster_switch:
    description: >-
      Whether data switches to its standby before an agent restarts below feature level 16. Otherwise its tasks keep
      running, but a restart that outlasts their lease of 12 seconds kills them, and stops the playbook.
    type: bool
    default: true
  cluster_engine:
    description: Whether engines are upgraded too, to the newest packages.
    type: bool
    default: true
  cluster_timeout:
    description: Drain timeout for each node, in seconds.
    type: int
    default: 600
drain:
  cluster_availability:
    description: Availability to set. C(active) also rebalances tasks onto a drained node.
    type: str
    choices: [active, pause, drain]
    default: drain
  cluster_move_data:
    description: >-
      First move the volumes that tasks would wait for. If a move fails, nothing is drained, and a second run
      continues. Sources and targets that cannot move volumes yet get rsync and a restart of their agent, even outside
      C(--limit), unless the inventory sets C(swarm_agent_volumes) to false. The next run of C(site.yml) applies the
      inventory's setting again. Open TCP port 7948 between the hosts, unless C(swarm_agent_open_ports) does that.
    type: bool
    default: false
  cluster_accept_outage:
    description: Drain although replicas stay down. With C(cluster_move_data), the data that can move still does.
    type: bool
    default: false
  cluster_timeout:
    description: Drain timeout for each node, in seconds. Each move has 3600 by default.
    type: int
    default: 600
reboot:
  cluster_install_updates:
    description: Install the system's updates with apt or dnf while each host is drained.
    type: bool
    default: false
  cluster_only_if_needed:
    description: Reboot only the hosts that need it. A host that needs neither a reboot nor updates is not drained.
    type: bool
    default: false
  cluster_timeout:
    description: Timeout in seconds for each drain, reboot and task restart.
    type: int
    default: 600
backup:
  cluster_backup_dir:
    description: Directory on the controller for the backup.
    type: path
    default: backups
  cluster_backup:
    description: On the controller, the file to write. Without it, C(backups/swarm-DATE.backup).
    type: path
  cluster_backup_key:
    description: >-
      On the controller, the file with the backups' key, which is created if it does not exist. Without it, an existing
      C(swarm.key) in C(cluster_backup_dir), or else C(~/.local/share/swarm-agent/backup-keys/SWARM_ID.key), which only a
      run on a terminal creates.
    type: path
  cluster_images:
    description: Also back up the uploaded images.
    type: bool
    default: true
  cluster_images_dir:
    description: On the controller, the directory with their blobs. Without it, C(images) beside the backup.
    type: path
  cluster_volumes:
    description: Also back up the volumes that have backup labels, to their repositories.
    type: bool
    default: true
  cluster_timeout:
    description: Timeout for each volume, and for storing the state in its backup target, in seconds.
    type: int
    default: 3600
restore:
  cluster_backup:
    description: On the controller, the backup. Required without C(cluster_backup_target).
    type: path
  cluster_backup_key:
    description: On the controller, its key. Without it, a C(swarm.key) beside the backup, or the default of C(backup.yml).
    type: path
  cluster_backup_target:
    description: The name in C(swarm_backup_targets) of the target that has the swarm's state.
    type: str
  cluster_backup_password_file:
    description: On the controller, a file with the content of that target's C(state_secret).
    type: path
  cluster_backup_env_file:
    description: On the controller, a file with the content of that target's C(env_secret).
    type: path
  cluster_backup_id:
    description: The restic snapshot of the state in that target.
    type: str
    default: latest
  cluster_images:
    description: Also restore the uploaded images.
    type: bool
    default: true
  cluster_images_dir:
    description: On the controller, the directory with their blobs. Without it, C(images) beside the backup, or C(backups/images).
    type: path
  cluster_volumes:
    description: Also restore the lost volumes that have backup labels, from their latest backups.
    type: bool
    default: true
  cluster_force:
    description: >-
      Confirm that former hosts whose names are not in the inventory are switched off. By default true with
      cluster_backup_target or cluster_rehearsal, and otherwise false.
    type: bool
  cluster_skip_missing:
    description: Continue without the volumes, data folders, host paths and images that have no backup.
    type: bool
    default: false
  cluster_rehearsal:
    description: Restore a rehearsal, which runs no backups, schedules, notifications or ACME orders, and whose tasks cannot call outside.
    type: bool
    default: false
  cluster_allow_calls:
    description: Let the tasks of a rehearsal call outside services.
    type: bool
    default: false
  cluster_timeout:
    description: Timeout for each volume, in seconds. If set, also for the services to start, instead of 300.
    type: int
    default: 3600
readdress: {}
rotate_tokens: {}
rotate_ca:
  cluster_ca_cert:
    description: On the controller, the certificate of your own root CA, PEM. Generated if unset.
    type: path
  cluster_ca_key:
    description: On the controller, its private key, PEM, not encrypted.
    type: path
  cluster_external_cas:
    description: URLs of external CAs (CFSSL protocol) that hold the key instead.
    type: list
    elements: str
  cluster_timeout:
    description: Seconds to wait until all nodes have new certificates.
    type: int
    default: 600
prune: {}
doctor: {}
reset:
  cluster_backup_dir:
    description: Directory on the controller for the backup.
    type: path
    default: backups
  cluster_backup_key:
    description: The backup's key, as in C(backup.yml).
    type: path
  cluster_images:
    description: Also back up the uploaded images.
    type: bool
    default: true
  cluster_images_dir:
    description: On the controller, the directory with their blobs. Without it, C(images) beside the backup.
    type: path
  cluster_remove_last_proxy: *remove_last_proxy
  cluster_assume_yes:
    description: Destroy the swarm without a confirmation prompt.
    type: bool
    default: false
  cluster_force:
    description: >-
      Skip the backup and the drain, and continue if the remaining managers are unavailable or a host manages
      another swarm.
    type: bool
    default: false
  cluster_timeout:
    description: Drain timeout in seconds.
    type: int
    default: 600
migrate:
  cluster_step:
    description: The step of the migration from Docker Swarm. C(finish) cannot be undone.
    type: str
    choices: [check, install, import, switch, back, finish]
    default: check
  cluster_groups:
    description: For C(switch) and C(back), the groups, or any of their stacks or services, or C(all).
    type: list
    elements: str
  cluster_accept:
    description: Blockers to accept, as C(CODE) or C(CODE:NAME).
    type: list
    elements: str
  cluster_overlap:
    description: Stateless services whose single replica may briefly run in both swarms.
    type: list
    elements: str
  cluster_stop_first:
    description: Further services that must never run in both swarms at once.
    type: list
    elements: str
  cluster_drain:
    description: Seconds for open connections to finish.
    type: int
    default: 30
  cluster_timeout:
    description: Limit of each wait, as for healthy tasks, in seconds.
    type: int
    default: 300
  cluster_inventory:
    description: The inventory file that C(check) writes, unless it exists. Without a group C(managers), C(hosts.yml).
    type: path
  cluster_report:
    description: A file for the result of a successful step, as JSON.
    type: path
find_manager: {}
