"""Alias of ``python -m swarm_agent.data.backups.node.live.view``."""

import runpy

if __name__ == "__main__":
    runpy.run_module("swarm_agent.data.backups.node.live.view", run_name="__main__", alter_sys=True)
