"""pytest plugin: with ``-v``, prints each failure when it happens, and not only after the last test.

A part with real daemons takes many minutes, and one broken fixture can fail all of its remaining tests.
"""

import re

import pytest

_ESSENCE = re.compile(r"[E>] |\S+:\d+: ")  # the errors, failing statements and places of a traceback


class EarlyFailures:
    def __init__(self, terminal):
        self._terminal = terminal

    @pytest.hookimpl(trylast=True)  # after the line with the test's name
    def pytest_runtest_logreport(self, report):
        if report.failed:
            lines = report.longreprtext.splitlines()
            self._terminal.write_line("\n".join(filter(_ESSENCE.match, lines)) or report.longreprtext)


def pytest_sessionstart(session):
    terminal = session.config.pluginmanager.get_plugin("terminalreporter")
    if terminal and session.config.get_verbosity() > 0:
        session.config.pluginmanager.register(EarlyFailures(terminal))
