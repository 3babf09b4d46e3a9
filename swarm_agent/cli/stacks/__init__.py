"""The commands of ``swarmctl stack``."""
