"""Checks the requests and commands of identities, by the rules of ``access``, for all features."""
