"""Builds services, secrets, configs and networks from the options of Ansible's modules, and applies them."""
