"""Downloads what the part ``servers`` needs, or works on the hosts that ``SWARM_SERVERS_KEEP=1`` has left."""

import argparse

from tests.servers.plain_databases import build_images
from tests.servers.vpn import VpnLab, unpack_tools

parser = argparse.ArgumentParser(prog="python -m tests.servers", allow_abbrev=False, description=__doc__)
parser.add_argument(
    "action", choices=("prepare", "update", "remove"), help="update: install the present code"
)
action = parser.parse_args().action
if action == "prepare":
    build_images()
    unpack_tools()
elif action == "update":
    with VpnLab().open(keep=True) as lab:
        lab.play()
else:
    VpnLab().hosts.down()
