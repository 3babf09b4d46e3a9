"""Describes tasks and problems for the other features: slots, log tails and the codes of findings."""
