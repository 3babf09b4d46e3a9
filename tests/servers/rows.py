"""The rows of events that the tests and the benchmark play.

Each one first brings the lab into the state that it needs, so they run in any order.
"""

import json
from dataclasses import asdict

from tests.servers import events, owner_faults

# In this order, the line is added once, and few hosts are installed.
ROWS = {
    "spare": events.lose_servers_without_data,
    "lost": events.lose_first_manager,
    "failover": events.lose_each_server,
    "reboot": events.reboot,
    "shutdown": owner_faults.shut_down_owner,
    "image": owner_faults.reboot_beside_standby_without_images,
    "quorum": owner_faults.reboot_without_quorum,
    "broken": owner_faults.break_owner,
    "older": owner_faults.rewind_owner,
    "blackout": owner_faults.black_out,
    "majority": owner_faults.lose_two_servers,
    "replace": events.replace_all_servers,
}


def play_row(site, name):
    """Return a row's events, and save them with the hosts' logs."""
    path = site.lab.logs / f"{name}.json"
    path.unlink(missing_ok=True)
    try:
        played = list(ROWS[name](site))
    finally:
        site.lab.save_logs(name)
    path.write_text(json.dumps(list(map(asdict, played)), indent=1))
    return played
