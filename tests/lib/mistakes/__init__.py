"""Ordinary mistakes in a declaration, and the three ways to declare services."""
