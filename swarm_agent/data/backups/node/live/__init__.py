"""Backs up a volume while its tasks write to it."""
