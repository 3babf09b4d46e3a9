"""The agent, which accepts a root CA that expires within seconds."""

import datetime

from swarm_agent import daemon
from swarm_agent.core.ca import root

if __name__ == "__main__":
    root.SHORTEST_REST = datetime.timedelta()
    daemon.main()
