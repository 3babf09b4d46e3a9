"""The leader's loop that backs up the swarm's state."""
