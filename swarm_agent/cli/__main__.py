"""``python -m swarm_agent.cli``."""

from swarm_agent.cli import run_program

run_program()
