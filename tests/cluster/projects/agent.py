"""The agent of a host without systemd, for which SIGTERM means that the host shuts down."""

from unittest import mock

from swarm_agent import daemon

if __name__ == "__main__":
    with mock.patch.object(daemon, "is_host_stopping", return_value=True):
        daemon.main()
