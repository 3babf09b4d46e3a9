"""The released entry points of ``swarm_agent.backups.node``."""
