"""Loads dumps: for a restore, and into a scratch container for a verification."""
