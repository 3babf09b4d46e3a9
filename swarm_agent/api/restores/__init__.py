"""Restores of volumes: what to restore, what that would replace, and its start."""
