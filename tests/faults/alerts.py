"""The notifications that a fault must cause, as a webhook receives them."""

import re
import time
from typing import NamedTuple

from devtools.hosts.shell import Failure, stretch

TIMEOUT_S = 180


class Alert(NamedTuple):
    codes: str  # one of these, separated by spaces
    words: str  # a regular expression for the cause


class Inbox:
    """The messages that a receiver gets from now on."""

    def __init__(self, receiver):
        self._receiver, self._first = receiver, len(receiver.messages)

    def list_lines(self, *, resolved=False):
        """Return the lines that name a problem, but not its consequences."""
        messages = [one for one in self._receiver.messages[self._first :] if one.is_resolution == resolved]
        pattern = r"^- ([A-Z_]{5,} .*)" if resolved else r"^([A-Z_]{5,} .*)"
        return [line for message in messages for line in re.findall(pattern, message.body, re.MULTILINE)]

    def list_unexpected(self, subjects):
        return [line for line in self.list_lines() if not any(subject in line for subject in subjects)]

    def wait_for_report(self, fault, subject):
        line = self._wait_for_line(fault.alert.codes, subject, resolved=False)
        cause = line.partition(" ")[2].replace(fault.name, "")
        if not re.search(fault.alert.words, cause, re.IGNORECASE):
            raise Failure(f"the message does not match {fault.alert.words!r}: {line}")

    def wait_for_resolution(self, fault, subject):
        self._wait_for_line(fault.alert.codes, subject, resolved=True)

    def _wait_for_line(self, codes, subject, resolved):
        deadline = time.monotonic() + stretch(TIMEOUT_S)
        while time.monotonic() < deadline:
            lines = [line for line in self.list_lines(resolved=resolved) if subject in line]
            if found := next((line for line in lines if line.split()[0] in codes.split()), None):
                return found
            time.sleep(0.25)
        raise Failure(f"no message {'after the repair' if resolved else f'with {codes}'}, but {lines}")
