"""A node's work on the volumes that it keeps in place of anonymous ones."""
