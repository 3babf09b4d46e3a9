"""Random stories of one stack's deployments, and a model that judges them.

A seed chooses the defaults, whether the stack has a policy, and a user's edits: good and bad releases,
renames, volumes, prunes, rotated secrets, rollbacks, updates through Docker's API, and changes of leader.
The edits depend only on ``stories``, so a seed that once found a fault keeps its story. Later seeds add more:

- From 1000: the daily commands, constraints, a global service, a job, a worker that exits with 0, and a node
  that is lost or drained.
- From 100000: ``--only``, a global service without nodes, a stop during a release, and a ``pre_start`` step
  that is planned with ``--strict``.
- From 1000000: about half of the writes are *cut*. The request or its response is lost, or the leader dies
  just before or after the commit (``wire``). The story ends with two *races*, in which two pipelines deploy,
  prune, restart or roll back a second stack around its migration. One takes the story's way, and the other
  uses ``swarmctl``.

A story is played in three swarms, through the real ``swarmctl``, ``swarm_stack`` and ``swarm_stacks``. If it
drops a service and has no policy, it is also played through ``swarm_services``, without rollbacks.

The model sees only the clients' output, the API and the engines. It checks these promises:

1. All clients reach the same specs and report the same result. The plan names the services that change, and
   the others keep their tasks.
2. Success means that the declared services run, and a good release succeeds. ``--rollback-on-failure`` undoes
   a bad one, if that is safe.
3. A release is stored as good only if an engine has run it. The output names an unproven one, and a rollback
   does not prefer it, unless its service has never worked.
4. After a cut, every other promise still holds, the client knows the result, and the write takes effect once.
5. In a race, success means that the command's own release has worked, and a failure has a cause. No migration
   is interrupted without force, runs twice or runs beside another.
6. A global service has a finding exactly while it lacks the nodes that match it.
7. With ``--only``, the other services keep their specs, tasks and passwords, also through an automatic
   rollback and the pruning of the lists.
8. Daily commands take effect and leave the other services alone. A completed job runs again only on request.
9. A rollback restores exactly a state that once worked, and the last good deployment can always be restored.
10. No volume is deleted, is replaced by an empty copy, or gets a writer that the user did not ask for.
11. A valid file is refused only if it would endanger data, or needs another service's port or host name.

The stories have no builds or digests, no dependencies outside races, and no commands that stream, such as
``logs`` and ``exec``. The lost node has no data.
"""
