"""Random stories of one stack's deployments, and a model that judges them. See docs/design/simulation.md."""
