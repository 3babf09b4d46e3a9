"""Repositories whose key opens at once, for tests whose subject is not the creation of a repository."""

from swarm_agent.data.backups.repository import scratch


def create_repository(directory, password):
    """Create it, unless the directory exists."""
    if not directory.exists():
        scratch.create_repository(directory, password)


def store_repository(s3, name, password):
    """Create it in the bucket of ``fake_s3``."""
    s3.objects.update({f"{name}/{path}": content for path, content in scratch.build_files(password).items()})
