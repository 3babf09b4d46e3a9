"""Builds images on the user's engine and uploads them to the swarm, for swarmctl and the module swarm_stack.

The package also runs inside Ansible on the controller, so it imports only the standard library and those of
our modules that do the same.
"""
