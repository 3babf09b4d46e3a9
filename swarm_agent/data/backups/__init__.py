"""Backs up and restores volumes and the swarm's state."""
