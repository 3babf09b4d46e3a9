"""Decides when the operations that labels ask for begin."""
