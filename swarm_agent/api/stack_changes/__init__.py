"""Describes how a deployment changes a service."""
