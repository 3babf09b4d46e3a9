"""The routes and commands of backups and restores."""
