"""Random stories of a site under steady writes, which check what becomes of its data.

A seed chooses a site on three managers, and two to four events. The site is a stack or plain services, and
may have standbys, backups and a host path. One site in five begins on two workers. ``stories`` lists the
clients, databases, edits and faults, and the seeds from which they are drawn. Seeds from 300000 on draw all
but announced restarts, and about four of their sites in five have no label.

Every task writes one row a second, and ``ledger`` looks for those rows on the simulated disks. What the judge
expects comes from the user's specs and the engines' containers, never from the daemon's decisions. The
operator passes the first command that a message prints to the real ``swarmctl``, sometimes even if that gives
up the data. ``rules`` lists the assertions, and each has a test with a planted bug. They allow this much:

1. Plans, ``whatif`` and the times in ``doctor`` may come true 20 s late.
2. A stated loss may exceed the real one by 35 s, or by 43 s after a blackout. Without a lease, after a forced
   quorum and on a full pool, the swarm cannot know when the writes ended, so it may reach to the recovery.
3. It may be too small only for a host that is cut off without a lease, if the same message warns of that.
4. A second replica or service may begin on an empty copy, because the user has asked for it.

A failure is printed as a minimised story. Add its expression to ``tests/sim/data/test_sim_data.py``.

A seed takes about 3 s of CPU time, because the stories use Raft's timing ``wan`` and a grace period of 30 s.
Each fault ends before the next event. The stories have no jobs, global services, caches, project folders or
older feature levels, and last only minutes.
"""
