"""Operations on the application: deployments, scaling, tasks, secrets, certificates and its deployer."""

import datetime
import re

from devtools.hosts.shell import Failure
from tests.getting_started.world import DOMAIN
from tests.operations import health, verdicts
from tests.operations.user import WEB_CHANGED

REPLICAS = 3  # in the project's files
DEPLOY = "swarmctl stack deploy notes"
_COPY_PROJECT = "rm -rf ~/copy; cp -r ~/notes ~/copy; cd ~/copy"


def _list_web_servers(user):
    return user.probes.list_processes(user.state.hosts, "web")


def _claim_title(user, title):
    """An old server may still finish its requests. Another operation may already have replaced some."""
    count = sum(one.title == title for one in _list_web_servers(user))
    is_right = count >= 1 if user.partner else count >= REPLICAS
    user.claim([] if is_right else [f"{count} web servers have the title {title!r}"])
    if not user.partner:
        user.claim(health.compare_pages(user.lab))


def _enter_project(user):
    """The second user has a checkout of their own."""
    if not user.is_second:
        return ""
    user.type(_COPY_PROJECT)
    return "cd ~/copy; "


def deploy(user):
    title, enter = f"Notes {user.take_serial()}", _enter_project(user)
    user.type(f"{enter}echo '{title}' >app/title.txt")
    user.expected.previous_title = min(user.expected.titles)
    user.declare(titles=title, replicas=REPLICAS)
    user.effects.append(WEB_CHANGED)
    user.begin(enter + ("swarmctl --context ci stack deploy notes" if user.option == "ci" else DEPLOY))
    user.state.has_deployed_project = True
    _claim_title(user, title)


def redeploy(user):
    """Deploy the files as they are. If the swarm already matches them, no process is replaced."""
    title, enter = (user.lab.laptop.project / "app/title.txt").read_text().strip(), _enter_project(user)
    is_unchanged = (user.expected.titles, user.expected.replicas) == ({title}, {REPLICAS})
    is_unchanged &= user.state.has_deployed_project and not user.partner
    before = user.probes.list_processes(user.state.hosts)
    user.declare(titles=title, replicas=REPLICAS)
    user.effects.append(WEB_CHANGED)
    user.begin(enter + DEPLOY)
    user.state.has_deployed_project = True
    _claim_title(user, title)
    if is_unchanged:
        after = user.probes.list_processes(user.state.hosts)
        user.claim(
            [] if after == before else [f"an unchanged deployment replaced {set(before) - set(after)}"]
        )


def bad_deploy(user):
    """The web server crashes without its title, or listens on another port than that of its route."""
    mistake, cause = "rm app/title.txt", "No such file or directory: 'title.txt'"
    if user.option == "wrong_port":
        mistake, cause = "sed -i s/8000/8001/ app/notes.py", "port 8000"
    user.type(f"{_COPY_PROJECT}; {mistake}; echo {user.take_serial()} >app/release.txt")
    command = f"cd ~/copy; {DEPLOY}"
    user.scene.has_begun.set()
    if user.option != "manual":
        user.fail(f"{command} --rollback-on-failure", cause, codes=(3,))
    else:
        try:
            user.fail(command, cause, codes=(2,))
        finally:  # the run can go on after a wrong message
            user.declare(replicas=REPLICAS)
            user.type("swarmctl stack rollback --yes notes")
    user.claim(health.compare_pages(user.lab))


def rollback(user):
    title = user.expected.previous_title
    if user.expected.titles == {title}:  # the step is repeated, and a second rollback would undo the first
        user.declare(replicas=REPLICAS)
        return
    user.declare(titles=title, replicas=REPLICAS)
    user.state.has_deployed_project = False
    user.begin("swarmctl stack rollback --yes notes")
    _claim_title(user, title)


def scale(user):
    count = int(user.option)
    user.declare(replicas=count)
    user.effects.append(WEB_CHANGED)
    user.begin(f"docker service scale notes_web={count} | tail -3")
    if not user.partner:
        found = len(_list_web_servers(user))
        user.claim([] if found >= count else [f"{found} web servers run"])


def one_off(user):
    """The command runs once, with the service's variables and networks, and its output arrives."""
    text = f"task {user.take_serial()}"
    statement = "INSERT INTO notes (text) VALUES (%s) RETURNING text"
    hook = "sys.excepthook = lambda kind, error, _: print('error:', kind, error)"  # a traceback is no cause
    program = f"import notes, sys; {hook}; print(notes.query('{statement}', '{text}'))"
    output = user.begin(f'swarmctl run notes_web -- python3 -c "{program}"')
    user.claim([] if text in output else ["the output is missing"])
    if not user.partner:
        rows = user.probes.query(user.state.hosts, f"select id from notes where text = '{text}'")
        user.claim([] if len(rows) == 1 else [f"the task wrote {len(rows)} rows"])


def job(user):
    """A run prints the number of notes, on request or within its schedule."""
    since = datetime.datetime.now(datetime.UTC).strftime("%FT%TZ")
    if user.option == "now":
        user.begin("swarmctl run notes_report")
    else:
        user.note("wait for the next run of notes_report")
        user.scene.has_begun.set()

    def list_problems():
        output = user.ask(f"swarmctl logs --since {since} notes_report")
        return [] if re.search(r"notes: [1-9]", output) else [f"its log has {output[-500:]!r}"]

    if user.option == "now" and not user.partner:  # a scheduled run must not stand in for it
        user.wait_for_job()
        user.claim(list_problems())
    if user.is_second:
        user.wait_for_partner()
    health.wait_until_empty("the job's report", list_problems)


def doctor(user):
    """Ask again and again while the other operation lasts."""
    user.scene.has_begun.set()
    while True:
        findings = health.parse_findings(user.type("swarmctl doctor --json", codes=(0, 3)))
        if violations := verdicts.judge_critical_reports(findings, user.state.disturbances, delay=0):
            raise Failure("; ".join(violations))
        if not user.partner or user.partner.is_idle.wait(5):
            return


def rotate_secret(user):
    user.expected.token = f"token {user.take_serial()}"
    user.effects.append(WEB_CHANGED)
    user.begin(f"echo '{user.expected.token}' | swarmctl secret set token")


def renew_certificate(user):
    clients, old = user.lab.clients, user.lab.clients.read_serial(user.manager)
    user.begin(f"swarmctl certificate renew {DOMAIN}")
    if user.is_second:
        user.wait_for_partner()

    def list_problems():
        return [f"host {n} has the old one" for n in clients.proxies if clients.read_serial(n) == old]

    health.wait_until_empty("the new certificate", list_problems)


def issue_key(user):
    """Give the deployer the context ``ci``."""
    user.state.deployer_host = user.manager
    user.type("rm -f ~/ci.zip; swarmctl identity issue ci --output ~/ci.zip")
    user.type("docker context rm -f ci &>/dev/null || true; docker context import ci ~/ci.zip")
    user.type("docker --context ci service ls")


def check_revoked_key(user):
    """Every manager refuses it, also one that was added or restored since."""
    if not (user.lab.laptop.home / "revoked").exists():
        return
    for number in set(user.state.managers) - user.scene.avoided:
        client = f"docker -H tcp://{user.lab.hosts.address(number)}:2376 --tlsverify"
        user.fail(f"DOCKER_CERT_PATH=~/revoked/tls/docker/ {client} service ls", "was revoked", codes=(1,))


def revoke(user):
    user.begin("swarmctl identity revoke ci")

    def list_problems():
        return [] if user.lab.laptop.run("docker --context ci service ls").code else ["it is accepted"]

    health.wait_until_empty("the refusal of the key", list_problems, 30)
    user.type("python3 -m zipfile --extract ~/ci.zip ~/revoked")
    check_revoked_key(user)
    issue_key(user)
