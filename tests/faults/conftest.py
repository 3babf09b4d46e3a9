import os

import pytest

from tests.faults.fault_lab import LOGS, FaultLab
from tests.lib.receivers import WebhookReceiver


@pytest.fixture(scope="session")
def lab():
    lab, keep = FaultLab(), bool(os.environ.get("SWARM_FAULTS_KEEP"))
    LOGS.mkdir(parents=True, exist_ok=True)
    try:
        if not (keep and lab.hosts.running()):
            lab.hosts.down()
            lab.install()
        lab.read_node_ids()
        lab.remove_services()  # of an interrupted run
        yield lab
    finally:
        if not keep:
            lab.hosts.down()


@pytest.fixture(scope="session")
def receiver(lab):
    with WebhookReceiver(str(lab.hosts.subnet.network_address + 1)) as receiver:
        yield receiver
    text = "".join(f"== {message.text}\n" for message in receiver.messages)
    (LOGS / f"messages-{lab.hosts.prefix}.txt").write_text(text)
