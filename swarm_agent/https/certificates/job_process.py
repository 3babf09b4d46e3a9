"""The short-lived process that runs one job. It reads the job, and writes its result."""

from __future__ import annotations

import os
import signal
import sys

import msgspec

from swarm_agent.core.system.web_clients import disable_strict_verification
from swarm_agent.https.certificates import jobs, name_check


def execute(job: jobs.CertificateJob, timeout_s: float) -> jobs.JobResult:
    if isinstance(job, jobs.CheckNames):
        return jobs.JobResult(checks=name_check.check_names(job))
    if isinstance(job, jobs.RemoveChallenge):
        from swarm_agent.https.certificates import dns_client  # noqa: PLC0415

        return dns_client.remove(job, timeout_s)
    from swarm_agent.https.certificates import acme_client  # noqa: PLC0415 - a check does not need the library

    return acme_client.execute(job, timeout_s)


def main() -> None:
    job, timeout_s = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=tuple[jobs.CertificateJob, float])
    signal.alarm(int(timeout_s) + 5)  # in case the agent is killed meanwhile
    with os.fdopen(os.dup(1), "wb") as output:
        os.dup2(2, 1)  # nothing else reaches the agent
        try:
            disable_strict_verification()
            result = execute(job, timeout_s)
        except Exception as error:  # noqa: BLE001 - its text may quote a key
            result = jobs.describe_crash(job, f"the certificate process failed with {type(error).__name__}")
        output.write(msgspec.msgpack.encode(result))


if __name__ == "__main__":
    main()
