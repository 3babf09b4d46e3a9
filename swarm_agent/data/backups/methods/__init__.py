"""Decides how a volume is backed up while its tasks run, and has the recipes for databases. Pure."""
