"""A clean shutdown loses nothing if the hosts reach each other only through a VPN."""

import pytest

from tests.servers.events import open_site
from tests.servers.owner_faults import shut_down_owner
from tests.servers.vpn import VpnLab

pytestmark = [pytest.mark.host, pytest.mark.engine]


def test_owner_hands_over_before_the_vpn_stops():
    with open_site(kind=VpnLab) as site:
        addresses = {one["Status"]["Addr"] for one in site.lab.read_nodes().values()}
        assert addresses == {f"192.168.77.{number}" for number in site.lab.present}
        try:
            events = list(shut_down_owner(site))
        finally:
            site.lab.save_logs("vpn")
    assert [(event.problems, event.lost) for event in events[-2:]] == [([], {})] * 2
