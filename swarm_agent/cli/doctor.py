"""``swarmctl doctor``, what it does not show for a while, the way of a request, and ``swarmctl net probe``."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any
from urllib.parse import quote, urlencode

from swarm_agent.cli.client import Failed, Run, add_command, call
from swarm_agent.cli.incidents import fold_findings, format_incident
from swarm_agent.cli.terminal import escape_controls, is_terminal, print_table, wrap
from swarm_agent.core.objects.spec.defaults import DAY
from swarm_agent.shared.durations import parse_duration

EXIT_FINDINGS = 3
_TIMEOUT_S = 120.0  # the leader waits for slow nodes
_MUTES = "/swarm-agent/mutes"


def doctor(path: str, arguments: argparse.Namespace) -> None:
    """Say what is wrong with the swarm, what follows and what to do. Exits with 3 if there is anything that is not muted."""
    answer = call(path, "GET", "/swarm-agent/doctor", patience_s=_TIMEOUT_S)
    found, muted = answer["Findings"], answer["Muted"]
    if arguments.json:
        print(json.dumps(answer, indent=2))
    else:
        count = _show_incidents(answer, verbose=arguments.verbose) if is_terminal() else _show_each(found)
        for one in muted if arguments.all else ():
            _show(one["Finding"])
            print(wrap(f"    {_until(one['Mute'])}", "  "))
        what = "no findings" if not found else f"{len(found)} finding{'' if len(found) == 1 else 's'}"
        if count < len(found):
            what = f"{count} problem{'' if count == 1 else 's'}"
        if muted:
            what += f", {len(muted)} muted{'' if arguments.all else ' (--all shows them)'}"
        nodes, paths = len(answer["Nodes"]), answer["Measured"]
        scope = f"{answer['Examined']} of {nodes} nodes examined, {paths} paths between them measured"
        print(wrap(f"{what}; {scope}"), flush=True)
        if found and is_terminal():
            is_folded = count < len(found) and not arguments.verbose
            unfold = f"; swarmctl doctor -v lists all {len(found)} findings" if is_folded else ""
            print(wrap(f"swarmctl help CODE explains a code{unfold}"), flush=True)
        for note in answer.get("Notes", ()):
            print(escape_controls(f"note: {note}"), file=sys.stderr)
    if found:
        sys.exit(EXIT_FINDINGS)


def _show_incidents(answer: dict[str, Any], *, verbose: bool) -> int:
    """Print each cause once, and return their number."""
    incidents = fold_findings(answer["Findings"], answer.get("Incidents", ()))
    for incident in incidents:
        print(*format_incident(incident), sep="\n")
        for finding in answer["Findings"] if verbose else ():
            if finding.get("Key") in incident["Findings"]:
                _show(finding, "  ")
        print()
    return len(incidents)


def _show_each(found: list[dict[str, Any]]) -> int:
    for finding in found:
        _show(finding)
    return len(found)


def _show(finding: dict[str, Any], indent: str = "") -> None:
    print(*(wrap(indent + escape_controls(line), "  ") for line in format_finding(finding)), sep="\n")


def format_finding(finding: dict[str, Any]) -> list[str]:
    meaning = f"{finding['Severity']}: {finding['Means']}"
    lines = [format_headline(finding), f"    {meaning}", f"    -> {finding['Do']}"]
    if is_terminal():  # scripts may rely on three lines for each finding
        lines.append(f"    see swarmctl help {finding['Code']}")
    return lines


def format_headline(finding: dict[str, Any]) -> str:
    return f"{finding['Code']}  {finding['Node'] or 'swarm'}: {finding['What']}"


def _until(mute: dict[str, Any]) -> str:
    return f"muted until {mute['Until']}{mute['Because'] and ': '}{mute['Because']}"


def trace(path: str, arguments: argparse.Namespace) -> None:
    """Follow a request from outside through the swarm. Exits with 3 if it may end before it reaches a task."""
    port, _, protocol = arguments.port.partition("/")
    query = urlencode({"client": arguments.client, "protocol": protocol or "tcp"})
    hops = call(
        path, "GET", f"/swarm-agent/ports/{quote(port, safe='')}/trace?{query}", patience_s=_TIMEOUT_S
    )
    for hop in hops:
        place = f"{hop['Node']}: " if hop["Node"] else ""
        print(f"{'ENDS' if hop['Ends'] else '    '}  {place}{hop['Says']}")
    if any(hop["Ends"] for hop in hops):
        sys.exit(EXIT_FINDINGS)
    print("nothing stops the request")


def mute(path: str, arguments: argparse.Namespace) -> None:
    """Leave findings out for a while."""
    body = {
        "Code": arguments.code,
        "Node": arguments.node,
        "Service": arguments.service,
        "For": arguments.length,
        "Because": arguments.because,
    }
    _list(call(path, "POST", _MUTES, body, _TIMEOUT_S))


def muted(path: str, arguments: argparse.Namespace) -> None:  # noqa: ARG001
    """List what is muted."""
    _list(call(path, "GET", _MUTES))


def _list(mutes: list[dict[str, Any]]) -> None:
    rows = []
    for one in mutes:
        about = f"service {one['Service']}" if one["Service"] else one["Node"] or one["Entry"]
        rows.append((one["Code"], about, _until(one)))
    print_table(("CODE", "SUBJECT", "STATUS"), rows, "{}  {}: {}")


def unmute(path: str, arguments: argparse.Namespace) -> None:
    """Show findings again."""
    where = urlencode({"node": arguments.node, "service": arguments.service})
    call(path, "DELETE", f"{_MUTES}/{quote(arguments.code, safe='')}?{where}")


def parse_length(text: str) -> int:
    """Nanoseconds; also of days, which Go's notation does not have."""
    days, has_days, rest = text.rpartition("d")
    try:
        return (int(days) * DAY if has_days else 0) + (parse_duration(rest) if rest or not has_days else 0)
    except ValueError as err:
        raise argparse.ArgumentTypeError(f"{text!r} is not a duration such as 7d, 12h or 1d12h") from err


def probe(path: str, arguments: argparse.Namespace) -> None:
    """Show how packets of containers get from each node (rows) to each other one (columns)."""
    answer = call(path, "GET", "/swarm-agent/doctor", patience_s=_TIMEOUT_S)
    if arguments.json:
        print(json.dumps(answer["Paths"], indent=2))
        return
    if len(answer["Paths"]) < answer["Measured"]:  # too many for a table
        total = len(answer["Nodes"]) * (len(answer["Nodes"]) - 1)
        unknown = f", {total - answer['Measured']} not measured" if total > answer["Measured"] else ""
        print(f"{answer['Fine']} of {total} paths are fine{unknown}")
        for bad in answer["Paths"]:
            print(f"{bad['From']} -> {bad['To']}  {_cell(bad)}")
        return
    cells = {(p["From"], p["To"]): _cell(p) for p in answer["Paths"]}
    names = answer["Nodes"]
    widths = [max(8, len(to)) for to in names]
    first = max(map(len, ("ms", *names)))
    print(" ".join(["ms".ljust(first), *(to.rjust(w) for to, w in zip(names, widths, strict=True))]))
    for source in names:
        row = [
            ("-" if source == to else cells.get((source, to), "?")).rjust(w)
            for to, w in zip(names, widths, strict=True)
        ]
        print(" ".join([source.ljust(first), *row]))
    print("lost: no response; small: only small packets get through; ?: the node was not examined")


def _cell(path: dict[str, Any]) -> str:
    if path["LatencyMs"] is None:
        return "lost"
    return f"{path['LatencyMs']:.2f}" if path["Large"] else "small"


def register(commands: Any) -> None:
    command = add_command(commands, "doctor", "check the swarm for problems and suggest fixes", doctor)
    command.add_argument("--json", action="store_true", help="print JSON")
    command.add_argument("--all", action="store_true", help="show muted findings, too")
    command.add_argument(
        "-v", "--verbose", action="store_true", help="on a terminal, also list the findings of each cause"
    )
    verbs = command.add_subparsers(dest="verb", metavar="[COMMAND]", title="commands")
    verb = add_command(verbs, "trace", "trace a request to a published port", _without_options(trace))
    verb.add_argument("client", metavar="CLIENT", help="source IP address")
    verb.add_argument("port", metavar="PORT", help="the published port, such as 8080 or 53/udp")
    _register_mutes(verbs)
    net = add_command(commands, "net", "diagnose the network between nodes")
    verbs = net.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    command = add_command(verbs, "probe", "test overlay connectivity and latency between nodes", probe)
    command.add_argument("--json", action="store_true", help="print JSON")


def _register_mutes(verbs: Any) -> None:
    verb = add_command(
        verbs, "mute", "mute findings for a time, or until they get worse", _without_options(mute)
    )
    _which(verb)
    verb.add_argument(
        "--for",
        dest="length",
        type=parse_length,
        required=True,
        metavar="DURATION",
        help="for how long, such as 7d or 12h",
    )
    verb.add_argument(
        "--reason", "--because", dest="because", default="", metavar="TEXT", help="why the findings are muted"
    )
    add_command(verbs, "muted", "list muted findings", _without_options(muted))
    _which(add_command(verbs, "unmute", "unmute findings", _without_options(unmute)))


def _which(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("code", metavar="CODE", help="the findings' code, such as SERVICE_SHORT")
    about = verb.add_mutually_exclusive_group()
    about.add_argument("--node", default="", metavar="NODE", help="only those on this node")
    about.add_argument("--service", default="", metavar="SERVICE", help="only those of this service")


def _without_options(run: Run) -> Run:
    """Refuses the options of ``swarmctl doctor`` itself, which argparse takes before any of its commands."""

    def checked(path: str, arguments: argparse.Namespace) -> None:
        if arguments.json or arguments.all:
            raise Failed(f"--json and --all do not go with swarmctl doctor {arguments.verb}")
        if arguments.verbose:
            raise Failed(f"--verbose does not go with swarmctl doctor {arguments.verb}")
        run(path, arguments)

    return checked
