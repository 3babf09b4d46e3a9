"""Decides which tasks a service has, and what happens to each. ``scheduler`` then chooses their nodes.

Start with ``service.reconcile_service``, which calls the others in this order:

- ``slot_index`` finds the slots that need a decision.
- ``slot`` replaces a task that has ended (``restart``), and starts a prepared one (``dependencies``).
- ``replicated``, ``global_`` and ``jobs`` create and remove slots, according to the service's mode.
- ``update`` replaces the tasks of older revisions.
- ``verdict`` decides whether the service's latest change has worked.
- ``task_reaper`` deletes old tasks and revisions.

Other controllers move tasks (``drain``, ``rebalance``), handle nodes that have shrunk or are gone (``node``),
and roll out new versions of secrets and configs (``content_rollout``).
"""
