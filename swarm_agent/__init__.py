"""swarm-agent: a self-healing cluster of Docker Engines.

``docs/design/architecture.md`` describes the packages and which may import which.
"""

__version__ = "0.14.0"
