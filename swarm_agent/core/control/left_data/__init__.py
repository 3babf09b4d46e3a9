"""Keeps a change of a service from taking data away from its replicas."""
