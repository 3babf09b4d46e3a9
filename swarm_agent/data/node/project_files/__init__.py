"""Writes a project's files on the node of a task."""
