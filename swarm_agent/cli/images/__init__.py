"""swarmctl image, and the builds of swarmctl stack. ``swarm_agent.images.builds`` does the work."""
