"""Makes restored PostgreSQL data usable by its service."""
