"""``swarmctl cp``: copies files between this machine and a task, with the shell and tar of its image."""
