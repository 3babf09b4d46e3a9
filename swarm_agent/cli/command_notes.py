"""The details and limits of single commands, which their help and the reference print.

A limit that can lose data belongs in the manual's guides instead.
"""

NOTES = {
    "use": """
        Commands take their swarm from the first of these: `--host`, `--context` or `--socket`; an `ssh://`
        address in `DOCKER_HOST`; `SWARM_AGENT_SOCKET`; the agent of this machine; `DOCKER_CONTEXT` or the
        current Docker context; and `swarmctl.toml`. Any other value of `DOCKER_HOST` selects the agent of
        this machine. A value or context that names a local engine without an agent, such as Docker Desktop,
        is skipped.

        The file has the keys `stack` and `managers`, as in `managers = ["ssh://root@manager-1"]`. Leave out
        the user if colleagues have different ones, and put keys and jump hosts into `~/.ssh/config`.

        Instead of `managers`, the key `inventory` can name an INI inventory. Its group `managers` is used,
        or the one that `swarm_managers_group` names in an unencrypted file. `ansible_host`, `ansible_user`
        and `ansible_port` are read only from the hosts' lines, their groups' `:vars` and `[all:vars]`. List
        the `managers` if you set these elsewhere, or if the inventory has several swarms.""",
    "stack deploy": """
        With `--only`, the line `held back` names the other services that differ from the files. It misses
        new sources and moved tags, which a plan shows. In JSON, these services are `HeldChanges`, and
        `HeldBack` has all others.

        A build is compared only by its layers if it has `no_cache`, `no_cache_filter`, `pull`, `ssh`,
        `additional_contexts` or a remote context, or if its Dockerfile has `ONBUILD`, another `syntax` than
        Docker's, or an `ADD` with a URL or a variable. The same holds if the context has more than 256 MiB
        or 50,000 entries or changes during the build, and if a base image needs a login and your engine
        does not list it. Pull such an image before you deploy.""",
    "stack rm": """
        `--volumes` also keeps volumes with a driver or options, those of relative mounts, and those that no
        service of the stack mounts any more. It keeps a volume with its own `name:` if that also exists on
        a node that the stack has not used.""",
    "stop": """
        This also works for a global service. It fails if a task's node is down, because the task may still
        run. Any update starts a stopped service, but a rollback does not.

        A stopped service causes no drift and no alert. Its routes respond with 503, and new tasks of its
        dependents wait. Its schedule and autoscaling are suspended, and missed runs are not made up for.
        Its volumes are still replicated and backed up, but a backup with a dump command waits.""",
    "start": """
        A one-time service that has completed runs again only if you name it.""",
    "run": """
        A one-off task has the service's image, entrypoint, variables, secrets, configs, networks, mounts,
        devices and privileges. It has no ports, routes, aliases, host name, labels, health check, init
        container, logs or reservations, and does not wait for dependencies. A deployer needs the entry
        `run` in the policy of its stack.

        It shares the volumes of the first replica, or of the one that you name. A volume that allows only
        one writer, or has one writer and `consistency: stop`, is read-only unless you first stop the
        service. A start of the service then waits for the command, and so do moves and backups that stop
        tasks, which can time out.

        The exit code is the command's, or 125 if no node accepts the task within a minute or the result is
        lost. The command is never repeated. It is stopped when its client ends, or about a minute after the
        connection is lost. A drain or a move can also end a command that has a terminal.""",
    "cp": """
        The image needs `sh`, `tar`, `cat`, `mkdir`, `mv`, `readlink` and `rm`. New files belong to the
        service's user, and lose their setuid and setgid bits. They first go into a folder `.swarmctl-cp-*`
        at the destination, which needs room for both versions, and which you can delete if it remains.""",
    "port-forward": """
        Each connection goes to the newest running task, and ends with that task or with the manager in use.
        Connections are audited, and one SSH session carries up to 1,000 of them without sshd's forwarding.

        Only you and root can connect, and on macOS only you. A client that closes its connection at once,
        or is on the Windows side of WSL, may be refused. With `--address`, everyone who reaches that
        address can connect.""",
    "image push": """
        An image, or a decompressed archive, may have 20 GiB. An upload must leave 1 GiB free on a manager,
        or 128 MiB if it has at most 32 MiB. Your machine needs room in `TMPDIR` or `/var/tmp` for the saved
        images, and for their missing layers if they are compressed. A deployment's builds have the same
        limits.""",
    "volume ls": """
        Each copy has one of these states:

        - `current`: a replica mounts it.
        - `previous`: the task used it before it started elsewhere.
        - `unused`: no service uses it on that node.
        - `shared`: it is on shared storage.
        - `standby`: it receives snapshots.
        - `kept`: it has old data, and is `moved`, `diverged`, or `partial` for an unfinished transfer in
          `swarm-agent-staging.NAME`.
        - `new`: no task has created it. It may wait for your decision about its backups.
        - `anonymous`: a task from before 0.13 uses it, and its next task gets it under this name.
        - `set aside`: it was renamed when its service was removed.
        - `missing`: its node has lost it, and the task waits for a restore or a failover.""",
    "volume move": """
        Ctrl-C does not end a move, but `swarmctl volume cancel VOLUME` does.

        A transfer has no bandwidth limit. It fails with less than 256 MiB free on the target, or after 3
        minutes without data. Nodes are chosen without regard to the data's size, but a copy that does not
        fit fails before any task stops.""",
    "route logs": """
        The proxy always logs its own errors. It logs a task's responses only while somebody follows the log
        without `--errors`, or with the label `swarm-agent.http.log: all`. Records have no query strings,
        credentials or cookies. Each proxy host keeps about 15,000 in memory, so store the output of
        `--follow --json` if you need more.""",
    "dashboard": """
        The login link works once, within a minute, in Firefox, Chrome or Edge on the same machine. With
        WSL, copy it into your browser. An action that waits for protected work, such as a migration, can be
        forced.

        A log search finds the lines with every word and `"quoted phrase"`. The name of a task or a node,
        such as `web.2`, selects its lines, and `-word` excludes lines.""",
    "stats": """
        A dash or a dot means that there is no sample. These columns need an explanation:

        - `CPUS`: the cores in use, where 1.00 is 100% in `docker stats`.
        - `MEMORY`: without inactive file cache. For a node, it is all memory that is not available.
        - `RES/LIMIT`: the reservation and the limit, summed over a service's tasks. A host without a memory
          cgroup enforces no memory limit, so its tasks show none, and 0 B of memory.
        - `NET IN`, `NET OUT`: zero for tasks on the host network.
        - `THROTTLED`: the share of the last minute in which a task hit its CPU limit.
        - `OOM`: the out-of-memory kills in the last hour, as far as the task history reaches.
        - `DISK FREE`: on the file system of Docker's data directory.
        - `MEMORY 1H`, `CPU 1H`: the last hour, from zero to its peak. They start again with a new leader.""",
    "audit": """
        The log also lists joins, backups, commands in tasks, forwarded ports and the refused requests of
        identities. Each manager keeps 16 MiB and marks the gaps from its downtime, and a crash can lose the
        last line. Unlocks are only in the manager's journal, and so are a key's refusals after ten in ten
        minutes.""",
}
