"""Runs the steps, holds and deadlines of operations on volumes. It names no kind of operation."""
