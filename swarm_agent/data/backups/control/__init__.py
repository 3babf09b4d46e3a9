"""Decides what is backed up, verified and kept, and when. Pure."""
