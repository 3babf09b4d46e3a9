"""Reads and writes restic repositories, for nodes and for swarmctl."""
