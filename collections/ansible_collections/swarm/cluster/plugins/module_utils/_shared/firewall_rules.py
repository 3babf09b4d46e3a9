# SPDX-License-Identifier: Apache-2.0
"""Which ports ufw or firewalld closes, and how to open them.

1. The rules come from the firewall's own program. They only inform people: the kernel decides by itself.
2. A port is open if the first rule for all clients allows it, in every zone and address family in use.
3. Rules that ban single clients are left out. A rule that cannot be parsed makes later ones uncertain.
4. A rule that names a port is a decision about it. One for all ports, as for another node, is not.
"""

from __future__ import annotations

import itertools
import re
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple

# The actions of rules, and the access to a port. LIMITED: for some clients only.
OPEN, LIMITED, DENIED, UNKNOWN = "open", "limited", "denied", "unknown"
CLOSED = "closed"  # without a rule for the port
LAST_PORT = 65535
MAX_RULES = 2000

Run = Callable[[str], str]
"""Returns the output of a command line, whose words are separated by spaces. Raises OSError."""

_PROTOCOLS = ("tcp", "udp", "sctp")
_CONTAINER_INTERFACE = re.compile(r"swarm0|docker\w+|br-[0-9a-f]{12}")
_UFW_LINE = re.compile(r"(.+?) +(ALLOW|LIMIT|DENY|REJECT) (IN|OUT|FWD) +(.+?)(?: +\(log(?:-all)?\))?")
_UFW_END = re.compile(
    r"(?:(?P<address>Anywhere|[\d.]+\.\d+(?:/\d+)?|[\da-f]*:[\da-f]*:[\da-f:.]*(?:/\d+)?) ?)?"
    r"(?P<ports>\d+(?:[,:]\d+)*)?(?:/(?P<protocol>[a-z]\w*))?(?: \(.*\))?(?: on (?P<interface>\S+))?"
)
_RICH_RULE = re.compile(
    r'rule(?: priority="(?P<priority>-?\d+)")?(?: family="ipv(?P<family>[46])")?'
    r'(?: source(?P<others> NOT)? \w+="(?P<source>[^"]+)")?'
    r'(?P<destination> destination(?: NOT)? \w+="[^"]+")?'
    r'(?: service name="(?P<service>[^"]+)"| port port="(?P<ports>[\d-]+)" protocol="(?P<transport>\w+)"'
    r'| protocol value="(?P<protocol>[^"]+)"|(?P<source_port> source-port port="[\d-]+" protocol="\w+"))?'
    r'(?: (?:nflog|log|audit|(?:prefix|level|group|queue-size|limit value|burst)="[^"]*"))*'
    r'(?: (?P<action>accept|reject|drop)(?: type="[^"]+")?(?: limit value=.*)?| mark set=.*)?'
)
_UNRELATED_RICH_RULE = re.compile(r'[^"]*(?:"[^"]*"[^"]*)*? (?:icmp-|masquerade|forward-port|tcp-mss-clamp)')


class InputRule(NamedTuple):
    """A rule for incoming connections. ``first`` is 0 if it names no port, and ``family`` if it names none.

    ``origin`` identifies it in commands: "deny 80/tcp" in ufw, "--zone=public" in firewalld.
    """

    action: str
    protocol: str = ""
    first: int = 0
    last: int = LAST_PORT
    family: int = 0
    zone: str = ""
    origin: str = ""


class Firewall(NamedTuple):
    """``zones``: those that clients arrive in, the default route's first. ``error``: of reading it."""

    name: str
    rules: tuple[InputRule, ...] = ()
    zones: tuple[str, ...] = ("",)
    has_ipv6: bool = False  # the host has a global address
    error: str = ""


class ClosedPorts(NamedTuple):
    """Consecutive ports that are not open to all. ``narrow_command`` opens them to the address CLIENT."""

    ports: str  # such as "80/tcp" or "8000-8010/udp"
    access: str
    command: str
    narrow_command: str


def read_firewall(name: str, run: Run) -> Firewall:
    """Return the rules of the active firewall ``name``, or why they cannot be read."""
    try:
        outside = re.findall(r" dev (\S+)", run("ip -4 route show default"))
        addresses = re.findall(r"(?m)^\d+: (\S+) +inet6", run("ip -o -6 address show scope global"))
        if name == "ufw":
            firewall = Firewall(name, tuple(_parse_ufw(run("ufw status verbose"), outside)))
        else:
            firewall = _read_firewalld(run, outside)
    except (OSError, ValueError) as error:
        return Firewall(name, error=str(error))
    rules = tuple(dict.fromkeys(firewall.rules))
    if len(rules) > MAX_RULES:
        return Firewall(name, error=f"it has more than {MAX_RULES} rules")
    has_ipv6 = not all(map(_CONTAINER_INTERFACE.fullmatch, addresses))
    return firewall._replace(rules=rules, has_ipv6=has_ipv6)


def _parse_ufw(status: str, outside: Collection[str]) -> Iterator[InputRule]:
    policy = re.search(r"(?m)^Default: (\w+) \(incoming\)", status)
    if policy is None:
        raise ValueError("ufw status verbose shows no default policy")
    for line in status.partition("\n--")[2].splitlines()[1:]:
        if line.strip():
            yield from _parse_ufw_rule(line.partition(" # ")[0].strip(), outside)
    if policy[1] == "allow":
        yield InputRule(OPEN)


def _parse_ufw_rule(line: str, outside: Collection[str]) -> Iterator[InputRule]:
    fields = _UFW_LINE.fullmatch(line.replace(" (v6)", ""))
    if fields and fields[3] != "IN":
        return
    target, source = (_UFW_END.fullmatch(fields[n]) if fields else None for n in (1, 4))
    if not (fields and target and source):
        yield InputRule(UNKNOWN)
        return
    addresses = [end["address"] for end in (target, source) if end["address"] not in (None, "Anywhere")]
    family = 6 if "(v6)" in line or ":" in "".join(addresses) else 4
    has_source = source[0].partition("/")[0] != "Anywhere"
    is_plain = not (addresses or has_source or target["interface"])
    if fields[2] in ("ALLOW", "LIMIT"):
        action = OPEN if is_plain else LIMITED
    elif has_source or target["interface"] not in (None, *outside):
        return
    else:
        action = DENIED
    # The rule of an application, as in "22/tcp (OpenSSH)", cannot be changed by naming its ports.
    origin = f"{fields[2].lower()} {fields[1]}" if is_plain and "(" not in fields[1] else ""
    # A rule for all that arrives from outside is a decision about every port.
    ports = target["ports"] or ("1:65535" if target["interface"] in outside and not has_source else "")
    protocol = target["protocol"] or source["protocol"]
    for one in [protocol] if protocol else ["tcp", "udp"] if ports else [""]:
        for span in ports.split(","):
            if one in ("", *_PROTOCOLS):
                yield InputRule(action, one, *_parse_span(span), family, origin=origin)


def _parse_span(text: str) -> tuple[int, int]:
    ends = re.split("[:-]", text or f"0-{LAST_PORT}")
    return int(ends[0]), int(ends[-1])


def _parse_sections(text: str) -> dict[str, dict[str, list[str]]]:
    """Return the fields of zones, policies or services, by name. Rich rules are under "rule"."""
    sections: dict[str, dict[str, list[str]]] = {}
    for heading, body in re.findall(r"(?m)^(\S.*)\n((?:[ \t].*\n?)*)", text):
        fields = {key: value.split() for key, value in re.findall(r"(?m)^ +([\w -]+):(.*)", body)}
        fields["rule"] = re.findall(r"(?m)^\s+(rule .*?) *$", body)
        sections[heading.split()[0]] = fields
    return sections


def _read_firewalld(run: Run, outside: Collection[str]) -> Firewall:
    zones = _parse_sections(run("firewall-cmd --list-all-zones"))
    listed = _parse_sections(run("firewall-cmd --list-all-policies"))
    policies = {name: policy for name, policy in listed.items() if policy.get("disable") != ["yes"]}
    bound = (name for name, zone in zones.items() if set(outside) & set(zone.get("interfaces", ())))
    main = next(bound, "") or run("firewall-cmd --get-default-zone").strip()
    if main not in zones:
        raise ValueError(f"firewall-cmd does not list the zone {main}")
    used = tuple(dict.fromkeys((main, *(name for name, zone in zones.items() if _has_clients(zone)))))
    rules: list[InputRule] = []
    for name in used:
        layers = [(0, f"--zone={name}", zones[name])]
        layers += (
            (int(policy["priority"][0]), f"--policy={key}", policy)
            for key, policy in policies.items()
            if "HOST" in policy.get("egress-zones", ()) and {"ANY", name} & set(policy["ingress-zones"])
        )
        for priority, origin, fields in sorted(layers, key=lambda layer: layer[0]):
            found = [*_list_rules(fields, run), *(_list_target(fields) if priority else ())]
            rules += (rule._replace(zone=name, origin=origin) for rule in found)
        if zones[name].get("target") == ["ACCEPT"]:
            rules.append(InputRule(OPEN, zone=name))
    return Firewall("firewalld", tuple(rules), used)


def _has_clients(zone: dict[str, list[str]]) -> bool:
    """Leave out the zones of containers, and those that ban their sources."""
    is_ban = zone.get("target") in (["DROP"], ["%%REJECT%%"]) and not (zone["ports"] or zone["services"])
    interfaces = itertools.filterfalse(_CONTAINER_INTERFACE.fullmatch, zone.get("interfaces", ()))
    return any(interfaces) or bool(zone.get("sources") and not is_ban)


def _list_target(policy: dict[str, list[str]]) -> list[InputRule]:
    target = "".join(policy.get("target", ()))
    return [] if target == "CONTINUE" else [InputRule(OPEN if target == "ACCEPT" else DENIED)]


def _list_rules(fields: dict[str, list[str]], run: Run) -> list[InputRule]:
    """Return the rules of a zone or policy in firewalld's order: by priority, and denials first."""
    ranked = [((0, True), list(_list_openings(fields, run)))]
    for text in fields["rule"]:
        rich = _RICH_RULE.fullmatch(text)
        if rich is not None and rich["action"]:
            rank = int(rich["priority"] or 0), rich["action"] == "accept"
            ranked.append((rank, list(_convert_rich_rule(rich, run))))
        elif rich is None and not _UNRELATED_RICH_RULE.match(text):
            ranked.insert(0, ((-1 << 16, False), [InputRule(UNKNOWN)]))
    return [rule for _rank, rules in sorted(ranked, key=lambda one: one[0]) for rule in rules]


def _list_openings(
    fields: dict[str, list[str]], run: Run, parents: tuple[str, ...] = ()
) -> Iterator[InputRule]:
    """Yield what a zone, a policy or a service allows without rich rules."""
    action = LIMITED if fields.get("destination") else OPEN
    for port in fields.get("ports", ()):
        span, _slash, protocol = port.partition("/")
        yield InputRule(action, protocol, *_parse_span(span))
    yield from (
        InputRule(action, protocol) for protocol in fields.get("protocols", ()) if protocol in _PROTOCOLS
    )
    for name in (*fields.get("services", ()), *fields.get("includes", ())):
        if name not in parents:
            for service in _parse_sections(run(f"firewall-cmd --info-service={name}")).values():
                yield from _list_openings(service, run, (*parents, name))


def _convert_rich_rule(rich: re.Match[str], run: Run) -> Iterator[InputRule]:
    has_source = rich["source"] not in (None, "0.0.0.0/0", "::/0") or bool(rich["source_port"])
    if rich["action"] == "accept":
        actions = [LIMITED if has_source or rich["destination"] else OPEN]
    else:
        actions = [LIMITED, DENIED] if rich["others"] else [] if has_source else [DENIED]
    if rich["service"]:
        matched = list(_list_openings({"services": [rich["service"]]}, run))
    else:
        matched = [InputRule(OPEN, rich["transport"] or rich["protocol"] or "", *_parse_span(rich["ports"]))]
    for action, rule in itertools.product(actions, matched):
        yield rule._replace(action=rule.action if action == OPEN else action, family=int(rich["family"] or 0))


class _Verdict(NamedTuple):
    access: str
    obstacles: tuple[InputRule, ...] = ()  # where the port is not open: the rule that closes it, or its zone


def find_closed(
    firewall: Firewall, ports: Iterable[tuple[str, int]], *, is_private: bool = False
) -> list[ClosedPorts]:
    """Return those of the (protocol, number) pairs that are not open to all clients.

    ``is_private``: they are meant for some clients, so a rule that opens all ports to some is a decision.
    """
    judged = ((port, _judge(firewall, *port, is_private=is_private)) for port in sorted(set(ports)))
    runs = itertools.groupby(enumerate(judged), lambda n: (n[1][0][0], n[1][0][1] - n[0], n[1][1]))
    found = []
    for (protocol, _offset, verdict), members in runs:
        numbers = [port[1] for _index, (port, _verdict) in members]
        span = f"{numbers[0]}-{numbers[-1]}" if len(numbers) > 1 else str(numbers[0])
        if verdict.access != OPEN:
            build = _build_ufw_commands if firewall.name == "ufw" else _build_firewalld_commands
            commands = build(firewall, span, protocol, verdict.obstacles)
            found.append(ClosedPorts(f"{span}/{protocol}", verdict.access, *commands))
    return found


def _judge(firewall: Firewall, protocol: str, number: int, *, is_private: bool) -> _Verdict:
    rules = [r for r in firewall.rules if r.first <= number <= r.last and r.protocol in ("", protocol)]
    deciding, is_limited = [], False
    for zone, family in itertools.product(firewall.zones, (4, 6) if firewall.has_ipv6 else (4,)):
        last = InputRule(UNKNOWN if firewall.error else CLOSED, origin=f"--zone={zone}" if zone else "")
        for rule in (r for r in rules if r.zone == zone and r.family in (0, family)):
            is_limited |= rule.action in (OPEN, LIMITED) and bool(rule.first or is_private)
            if rule.action != LIMITED:
                last = rule
                break
        deciding.append(last)
    obstacles = tuple(dict.fromkeys(rule for rule in deciding if rule.action != OPEN))
    if not obstacles:
        return _Verdict(OPEN)
    if any(rule.action == UNKNOWN for rule in obstacles):
        return _Verdict(UNKNOWN, obstacles)
    if is_limited or deciding[0].action == OPEN:
        return _Verdict(LIMITED, obstacles)
    return _Verdict(DENIED if deciding[0].first else CLOSED, obstacles)


def _build_ufw_commands(
    firewall: Firewall, span: str, protocol: str, obstacles: tuple[InputRule, ...]
) -> tuple[str, str]:
    """ufw changes a rule for the same ports in place, and does not insert another one beside it."""
    span = span.replace("-", ":")
    port = f"{span}/{protocol}"
    blocking = [rule for rule in obstacles if rule.action == DENIED]
    allow = "ufw prepend allow" if blocking else "ufw allow"
    if protocol == "sctp":  # ufw has no rules for its ports
        return "", f"{allow} from CLIENT"
    commands = [f"ufw allow {port}"]
    if not all(rule.origin.endswith(f" {port}") for rule in blocking):
        same = (f"{action} {port}" for action in ("allow", "limit", "deny", "reject"))
        origins = {rule.origin for rule in firewall.rules}
        commands = [*(f"ufw delete {one}" for one in same if one in origins), f"{allow} {port}"]
    return " && ".join(commands), f"{allow} from CLIENT to any port {span} proto {protocol}"


def _build_firewalld_commands(
    _firewall: Firewall, span: str, protocol: str, obstacles: tuple[InputRule, ...]
) -> tuple[str, str]:
    """Change the runtime and the permanent rules. A reload would discard other runtime rules."""
    wide, narrow = [], []
    for rule in obstacles:
        begin = "--add-rich-rule=rule" + (" priority=-32768" if rule.action == DENIED else "")
        end = f"port port={span} protocol={protocol} accept"
        place = [rule.origin] if rule.origin else []
        wide.append([*place, f"{begin} {end}" if rule.action == DENIED else f"--add-port={span}/{protocol}"])
        narrow.append([*place, f"{begin} family=ipv4 source address=CLIENT {end}"])
    return _join_firewalld(wide), _join_firewalld(narrow[:1])


def _join_firewalld(changes: list[list[str]]) -> str:
    quoted = (
        " ".join(
            f"{shlex.quote(key)}={shlex.quote(value)}" for key, _is, value in (w.partition("=") for w in one)
        )
        for one in changes
    )
    return " && ".join(
        f"firewall-cmd {one} && firewall-cmd --permanent {one}" for one in dict.fromkeys(quoted)
    )


def describe(firewall: Firewall, closed: ClosedPorts) -> str:
    """Return what the firewall does with the ports, as a clause."""
    if closed.access == UNKNOWN:
        reason = firewall.error or "one of its rules is not understood"
        return f"{firewall.name} may close port {closed.ports} ({reason})"
    if closed.access == LIMITED:
        is_ipv4_only = firewall.has_ipv6 and all(rule.family == 4 for rule in firewall.rules)
        note = " (IPv6 needs IPV6=yes in /etc/default/ufw)" if is_ipv4_only and firewall.name == "ufw" else ""
        return f"{firewall.name} opens port {closed.ports} to some clients only{note}"
    return f"{firewall.name} {'denies' if closed.access == DENIED else 'closes'} port {closed.ports}"


def advise(closed: ClosedPorts) -> str:
    """Return both commands. The narrow one is always named, because the port may be a database's."""
    narrow = f"to one address or subnet, run `{closed.narrow_command}`"
    return f"to open it {narrow}" + (f"; to everyone, run `{closed.command}`" if closed.command else "")
