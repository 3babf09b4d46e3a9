"""Copies deployed images from their registries to the managers, if the swarm has the label for it."""
