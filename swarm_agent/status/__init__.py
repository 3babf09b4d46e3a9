"""Describes tasks and problems for the other features: summaries, log tails and the codes of findings."""
