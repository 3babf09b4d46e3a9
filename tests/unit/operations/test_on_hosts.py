from unittest import mock

import pytest

from devtools.hosts.shell import Failure
from tests.operations import on_hosts
from tests.operations.probes import Process


def list_commands_of_unreported_fault(monkeypatch, name):
    user = mock.MagicMock(option=name)
    user.probes.list_processes.return_value = [Process(2, 100, "web")]
    user.choose_host.side_effect = min
    user.lab.machines.run.return_value = "99"
    user.lab.hosts.name = "host-{}".format
    monkeypatch.setattr(on_hosts, "wait_for_notification", mock.Mock(side_effect=Failure("none")))
    with pytest.raises(Failure):
        on_hosts.fault(user)
    return [call.args[0] for call in user.type.call_args_list]


@pytest.mark.parametrize("name", ["runc_missing", "runc_hanging", "pids_exhausted"])
def test_host_whose_fault_shows_only_at_a_start_gets_a_task_until_the_repair(monkeypatch, name):
    created, removed = list_commands_of_unreported_fault(monkeypatch, name)
    assert "service create" in created
    assert "--constraint node.hostname==host-2 " in created
    assert "service rm" in removed


def test_frozen_containerd_must_be_found_without_a_new_task(monkeypatch):
    assert list_commands_of_unreported_fault(monkeypatch, "containerd_frozen") == []
