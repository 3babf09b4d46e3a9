"""When ``swarm_settings`` changes the swarm's root CA."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from ansible_collections.swarm.cluster.plugins.filter.swarm_compare_root import compare_root
from ansible_collections.swarm.cluster.plugins.modules import swarm_settings

from swarm_agent.core.ca.ca import private_key
from tests.lib.own_roots import own_root

OLD, NEW = (f"-----BEGIN CERTIFICATE-----\n{word}\n-----END CERTIFICATE-----\n" for word in ("old", "new"))
URL = "https://ca"


@pytest.mark.parametrize(
    ("stated", "in_progress", "changes"),
    [
        (OLD, False, False),
        (f"Certificate:\n    Data:\n{OLD.replace(chr(10), chr(13) + chr(10))}", False, False),  # as openssl and editors leave it
        (OLD, True, True),  # takes a rotation back
        (NEW, False, True),
        (None, False, False),
    ],
)  # fmt: skip
def test_a_root_that_is_in_use_is_no_change(stated: str | None, in_progress: bool, changes: bool) -> None:
    swarm: Any = {
        "TLSInfo": {"TrustRoot": OLD},
        "RootRotationInProgress": in_progress,
        "Spec": {"CAConfig": {}},
    }
    params = {"rotate_ca": False, "signing_ca_cert": stated, "signing_ca_key": "key", "external_cas": None}
    assert bool(swarm_settings.root_changes(params, swarm)) == changes


@pytest.mark.parametrize(
    ("stated", "changes"), [([URL], False), ([URL, f"{URL}/2"], True), (None, True)]
)  # the last: the swarm takes the key itself
def test_external_cas_that_sign_already_are_no_change(stated: list[str] | None, changes: bool) -> None:
    config = {"ExternalCAs": [{"URL": URL, "CACert": OLD}, {"URL": "https://former", "CACert": NEW}]}
    swarm: Any = {
        "TLSInfo": {"TrustRoot": OLD},
        "RootRotationInProgress": False,
        "Spec": {"CAConfig": config},
    }
    params = {"rotate_ca": False, "signing_ca_cert": OLD, "signing_ca_key": None, "external_cas": stated}
    assert bool(swarm_settings.root_changes(params, swarm)) == changes


def test_only_a_later_certificate_for_the_same_key_is_a_renewal():
    current, key = own_root(days=400)
    later, earlier = (own_root(private_key(key.encode()), days=days)[0] for days in (800, 399))
    assert compare_root(f"Certificate:\n    Data:\n{current}", current) == "same"
    assert compare_root(later, current) == "renewed"
    for other in (earlier, own_root(days=800)[0], "nonsense"):
        assert compare_root(other, current) == "other"


@pytest.mark.parametrize(
    ("nodes", "settled"),
    [
        ([("ready", NEW), ("down", OLD)], True),
        ([("ready", NEW), ("ready", "")], False),
        ([("down", OLD)], False),
    ],
)
def test_renewal_is_awaited_on_the_nodes_that_are_up(nodes, settled):
    responses = {
        "/swarm": {"TLSInfo": {"TrustRoot": NEW}, "RootRotationInProgress": False},
        "/nodes": [
            {"Status": {"State": state}, "Description": {"TLSInfo": {"TrustRoot": root}}}
            for state, root in nodes
        ],
    }
    assert swarm_settings.is_root_settled(SimpleNamespace(get=responses.get)) == settled
