"""A node's work on backups and restores."""
