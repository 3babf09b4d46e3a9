"""swarmctl volume: named volumes, their backups, and operations on them."""
