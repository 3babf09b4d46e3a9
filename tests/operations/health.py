"""Compares the swarm with what the commands have declared."""

import json
import time

from devtools.hosts.shell import Failure, say
from tests.operations.inventory import STATUS_HOST, STATUS_REPLICAS
from tests.operations.verdicts import Report

SETTLE_S = 300
SILENT_S = 30


def wait_until_empty(what, list_problems, timeout_s=SETTLE_S):
    """Raises Failure with the last problems. A Failure or OSError of ``list_problems`` is one."""
    deadline, announce_at = time.monotonic() + timeout_s, time.monotonic() + SILENT_S
    while True:
        try:
            problems = list_problems()
        except (Failure, OSError) as error:
            problems = [str(error)]
        if not problems:
            return
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {timeout_s} s waiting for {what}: {'; '.join(problems)}")
        if time.monotonic() > announce_at:
            say(f"             waiting up to {timeout_s} s for {what}: {problems[0][:200]}")
            announce_at = float("inf")
        time.sleep(1)


def ask(lab, command, *, via=None, codes=(0,)):
    """Return the output of a command that changes nothing."""
    name = lab.hosts.name(via or lab.state.managers[0])
    result = lab.laptop.run(f"export DOCKER_HOST=ssh://root@{name}; {command}")
    if result.code not in codes:
        raise Failure(f"`{command}` on {name} exited with {result.code}: {result.output[-500:]}")
    return result.output


def parse_findings(output):
    """Return the critical findings and warnings of ``swarmctl doctor --json``."""
    return [
        Report(time.time(), one["Code"], f"{one['Node']} {one['What']}", one["Severity"] == "critical")
        for one in json.loads(output[output.index("{") :])["Findings"]
        if one["Severity"] != "info"
    ]


def list_findings(lab, via=None):
    return parse_findings(ask(lab, "swarmctl doctor --json", via=via, codes=(0, 3)))


def list_pending_releases(lab):
    """Return the services of the latest deployment that are still undecided. 0.9.0 stores no results."""
    request = "curl -fsS --unix-socket /run/swarm-agent/docker.sock http://localhost/swarm-agent/stacks/notes"
    latest = json.loads(lab.hosts.ssh(lab.state.managers[0], request))["Deployments"][-1]
    return [f"{one['Service']} is pending" for one in latest.get("Results", ()) if one["State"] == "pending"]


def compare_nodes(lab, via=None):
    state, template = lab.state, "{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}"
    output = ask(lab, f"docker node ls --format '{template}'", via=via).replace("Leader", "Reachable")
    found = sorted(map(str.strip, output.splitlines()))
    wanted = [f"{lab.hosts.name(n)} Ready Active{' Reachable' * (n in state.managers)}" for n in state.hosts]
    return [] if found == wanted else [f"the nodes are {found}"]


def compare_database_task(lab):
    """A node that was down stops its database only after its return, and then starts the next task."""
    listing = "docker service ps --format '{{.DesiredState}}/{{.CurrentState}}' notes_db"
    states = [line.split()[0] for line in ask(lab, listing).splitlines()]
    desired = [one for one in states if one.startswith(("Ready/", "Running/"))]
    return [] if desired == ["Running/Running"] else [f"the database's tasks are {states}"]


def compare_pages(lab, titles=None, proxies=()):
    """Each proxy host serves one of the titles."""
    titles, proxies = titles or lab.state.expected.titles, proxies or lab.clients.proxies
    served = {lab.hosts.name(number): lab.clients.read_title(number) for number in proxies}
    return [f"{name} serves {title!r}" for name, title in served.items() if title not in titles]


def compare_status_pages(lab, proxies=()):
    """Each proxy host serves the version that the inventory declares."""
    if not (page := lab.state.expected.status):
        return []
    served = {n: lab.clients.read_title(n, STATUS_HOST) for n in proxies or lab.clients.proxies}
    return [
        f"{lab.hosts.name(number)} serves {line!r} as {STATUS_HOST}"
        for number, line in served.items()
        if not line.startswith(f"web {page.version} ")
    ]


def compare_status_processes(lab, numbers=()):
    page, found = lab.state.expected.status, lab.probes.list_processes(numbers or lab.state.hosts, "status")
    running, wanted = [(one.title, one.token) for one in found], [page] * STATUS_REPLICAS if page else []
    return [] if running == wanted else [f"the status pages are {running}, not {wanted}"]


def compare_uploads(lab, numbers=()):
    """A group's writers share a host, and the worker's volume has kept its file."""
    if not (upload := lab.state.expected.upload):
        return []
    found = lab.probes.list_processes(numbers or lab.state.hosts)
    hosts = {one.host for one in found if one.service in ("db", "worker")}
    uploads = [lab.probes.read_upload(one) for one in found if one.service == "worker"]
    checks = {
        f"the group's writers run on the hosts {hosts}": len(hosts) == 1,
        f"the workers have the uploads {uploads}, not {upload!r}": uploads == [upload],
    }
    return [problem for problem, holds in checks.items() if not holds]


def compare_processes(lab, numbers=()):
    expected, found = lab.state.expected, lab.probes.list_processes(numbers or lab.state.hosts)
    web = [one for one in found if one.service == "web"]
    titles, tokens = {one.title for one in web}, {one.token for one in web}
    others = sorted(one.service for one in found if one.service not in ("web", "status"))
    checks = {
        f"{len(web)} web servers run, not {expected.replicas}": len(web) in expected.replicas,
        f"they have the titles {titles}, not {expected.titles}": len(titles) == 1
        and titles <= expected.titles,
        f"they have the tokens {tokens}, not {expected.token!r}": tokens == {expected.token},
        f"beside them run {others}": others == ["db", "worker"],
    }
    problems = [problem for problem, holds in checks.items() if not holds]
    return problems + compare_status_processes(lab, numbers) + compare_uploads(lab, numbers)


def list_critical_findings(lab):
    return [f"the doctor reports {one.code} {one.text}" for one in list_findings(lab) if one.is_critical]


def wait_for_database(lab):
    wait_until_empty(
        "the database", lambda: [] if lab.probes.query(lab.state.hosts, "select 1") else ["silent"]
    )


def adopt_site(lab):
    """Expect the web servers that run, once they agree, since an interrupted command may not have arrived."""

    def list_problems():
        # A bad release has no title.
        servers = lab.probes.list_processes(lab.state.hosts, "web")
        titles = {one.title for one in servers} - {""}
        lab.state.expected.replicas.add(len(servers))
        lab.state.expected.titles = titles or lab.state.expected.titles
        return [f"they have {titles}"] if len(titles) > 1 else []

    wait_until_empty("the web servers to agree", list_problems)


def settle(lab):
    """Wait for the declared site on a healthy swarm, and note which of two concurrent commands has won."""

    def list_problems():
        problems = (
            compare_processes(lab) or compare_pages(lab) or compare_status_pages(lab) or compare_nodes(lab)
        )
        if not (problems := problems or compare_database_task(lab) or list_critical_findings(lab)):
            web[:] = lab.probes.list_processes(lab.state.hosts, "web")
        return problems or compare_processes(lab)

    web = []
    wait_until_empty("the declared site", list_problems)
    lab.state.expected.titles, lab.state.expected.replicas = {web[0].title}, {len(web)}
