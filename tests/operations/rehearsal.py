"""A rehearsal of the recovery on a spare host, while production serves its visitors."""

import json

from devtools.hosts.shell import Failure, run
from tests.getting_started.world import DOMAIN
from tests.operations import health, verdicts
from tests.operations.disaster import RESTORE
from tests.operations.inventory import format_inventory_command
from tests.operations.on_data import backup
from tests.operations.on_hosts import keeping_processes

SPARE = 6  # production's hosts have lower numbers
_COUNTERS = {"GET": "reads", "HEAD": "reads", "PUT": "writes", "POST": "writes", "DELETE": "writes"}


def format_watch(gateway, ports, production):
    """Return nftables rules that count what a host and its tasks send, and block nothing.

    Production writes to the bucket meanwhile, so its files do not show who has written them. A request to
    the bucket is plain HTTP, and begins a packet with its method.
    """
    rules = [
        f"ip daddr {gateway} tcp dport {ports['bucket']} @ih,0,32 0x{f'{method} '[:4].encode().hex()} "
        f"counter name {counter}"
        for method, counter in _COUNTERS.items()
    ]
    rules.append(f"ip daddr {{ {', '.join(production)} }} counter name production")
    rules.append(
        f"ip daddr {gateway} tcp dport {{ {ports['acme']}, {ports['webhook']} }} counter name outside"
    )
    counters = [f"counter {name} {{}}" for name in ("reads", "writes", "production", "outside")]
    chain = ["chain out {", "type filter hook postrouting priority 300", *rules, "}"]
    return "\n".join(["table ip watch {", *counters, *chain, "}"])


def parse_counters(listing):
    """Return the packets by counter, from nft's JSON."""
    counters = [one["counter"] for one in json.loads(listing)["nftables"] if "counter" in one]
    return {one["name"]: one["packets"] for one in counters}


def _run_nft(lab, *arguments):
    """A blank host may lack the program."""
    return run(["nsenter", "-n", "-t", lab.machines.find_init(SPARE), "nft", *arguments], timeout=30).stdout


def _claim_restored(user, snapshot):
    lab, state, spare = user.lab, user.state, [SPARE]
    user.claim(health.compare_processes(lab, spare))
    user.claim(health.compare_pages(lab, proxies=spare) + health.compare_status_pages(lab, spare))
    rows = user.probes.read_rows(spare)
    user.claim(verdicts.judge_rows(dict(state.acknowledged), rows, state.given_up, snapshot.at))
    lab.log(f"    the rehearsal has {len(rows)} rows")


def _try_writes(user):
    """A note stays in the rehearsal's database, and backups are refused."""
    hosts, text = user.lab.hosts, f"trial {user.take_serial()}"
    options = f"--noproxy '*' --cacert ~/root.pem --resolve {DOMAIN}:443:{hosts.address(SPARE)}"
    user.type(f"curl -fsS -m 30 -o /dev/null {options} -d '{text}' https://{DOMAIN}")
    statement = f"select id from notes where text = '{text}'"
    counts = [len(user.probes.query(numbers, statement)) for numbers in ([SPARE], user.state.hosts)]
    user.claim([] if counts == [1, 0] else [f"the rehearsal and production have the note {counts} times"])
    for command in ("backup", "volume backup notes_data"):
        user.fail(f"swarmctl -H ssh://root@{hosts.name(SPARE)} {command}", "is a rehearsal")


def _rehearse(user, snapshot):
    lab = user.lab
    _run_nft(lab, format_watch(lab.gateway, user.state.ports, map(lab.hosts.address, user.state.hosts)))
    user.type(format_inventory_command([lab.hosts.name(SPARE)], [], "rehearsal.ini"))
    try:
        user.begin(f"{RESTORE} -i rehearsal.ini -e cluster_rehearsal=true")
        _claim_restored(user, snapshot)
        _try_writes(user)
    finally:  # a failed rehearsal must not write either
        counts = parse_counters(_run_nft(lab, "--json", "list counters table ip watch"))
        lab.log(f"    the spare host's packets: {counts}")
        user.scene.violations += verdicts.judge_rehearsal_traffic(counts)


def rehearsal(user):
    lab, name = user.lab, user.lab.hosts.name(SPARE)
    lab.destroy(SPARE)  # of an interrupted step
    snapshot = backup(user, "swarmctl stack backup notes")
    with keeping_processes(user):
        user.note(f"rent {name}")
        try:
            lab.rent([SPARE])
            _rehearse(user, snapshot)
        except Failure:
            lab.save_journals(f"{len(user.state.done) + 1}-during", [SPARE])
            raise
        finally:
            user.note(f"give up {name}")
            lab.destroy(SPARE)
