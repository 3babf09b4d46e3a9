"""Counts the modules that a program imports, except those of the standard library."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
# Without an agent, a command ends at its first request.
_SWARMCTL = """
import contextlib
from swarm_agent.cli import run_program
sys.argv[1:] = {}
with contextlib.suppress(SystemExit), contextlib.redirect_stderr(sys.stdout):
    run_program()
"""
PROGRAMS = {
    "modules: worker": "import swarm_agent.daemon",
    "modules: swarmctl status": _SWARMCTL.format(["status", "--help"]),
    "modules: swarmctl deploy": _SWARMCTL.format(
        ["--socket=/nonexistent", "deploy", "-c", "examples/notes/compose.yaml"]
    ),
    "modules: swarmctl ps": _SWARMCTL.format(["--socket=/nonexistent", "ps", "--stack=notes"]),
}
# Modules from before the program's start, such as those of a .pth file, are not the program's.
_REPORT = """
import atexit, sys
before = set(sys.modules)

@atexit.register
def report():
    print(sum(name.partition(".")[0] not in sys.stdlib_module_names for name in sys.modules.keys() - before))
"""


def count_modules(program):
    return int(subprocess.check_output([sys.executable, "-c", _REPORT + program], cwd=ROOT).split()[-1])
