"""The end of restore.yml waits for the site and names what is not back, against a fake agent."""

import http.server
import json
import socketserver
import sys
import threading
from pathlib import Path

import pytest

from devtools.hosts.swarm import play
from swarm_agent.core.objects import features

pytestmark = pytest.mark.part("programs")

TASKS = Path(__file__).parents[2] / "playbooks/tasks"
MODES = {"slow": {"Replicated": {}}, "broken": {"Replicated": {}}, "job": {"ReplicatedJob": {}}}
ITEM = {"Kind": "volume", "Services": ["broken"], "Backup": "", "SavedAt": None, "AgeSeconds": None}
ITEM |= {"Volume": "any", "OptedOut": False}
UPLOADS = ITEM | {"Name": "uploads", "State": "missing"}
SAVED = {"Backup": "5cbcea09", "SavedAt": "2026-11-02T03:00:00.1Z", "AgeSeconds": 7500}
KEYS = [
    {"Type": "certificate", "Fingerprint": f"SHA256:{state}", "AddedAt": SAVED["SavedAt"], "State": state}
    for state in ("active", "unconfirmed")
]


class Agent(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        server, found = self.server, []
        if self.path == "/info":
            swarm = {"LocalNodeState": "active", "ControlAvailable": True, "FeatureLevel": features.CURRENT}
            found = {"Swarm": swarm}
        elif self.path.startswith("/services"):
            found = [{"ID": name, "Spec": {"Name": name, "Mode": MODES[name]}} for name in server.names]
        elif "restored-data" in self.path:
            found = {"Rehearsal": "", "Items": server.items, "Migrations": [], "Excluded": {}}
        elif self.path.endswith("/identities"):
            found = [{"Name": "ci", "Expired": False, "Keys": KEYS}]
        elif self.path.endswith("/routes"):
            found = server.routes
        elif "progress" in self.path:
            server.polls += 1
            found = [self._describe(name) for name in server.names if name in self.path]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(found).encode())

    def do_POST(self):
        names = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["Names"]
        self.server.items = [
            one | {"State": "empty"} if one["Name"] in names else one for one in self.server.items
        ]
        self.send_response(204)
        self.end_headers()

    def _describe(self, name):
        serving = name == "slow" and self.server.polls > 1
        counts = {"Running": int(serving), "Wanted": 1, "Outdated": 0, "Job": None}
        texts = {"Reason": "", "Message": "update completed", "WaitsFor": "", "Warnings": [f"{name}: ufw"]}
        return {"Name": name, "Serving": serving, "Tasks": [{"Why": "no such image"}], **counts, **texts}

    def log_message(self, *_arguments):
        pass


def run_tasks(folder, tasks, variables):
    inventory, book = folder / "inventory", folder / "book.yml"
    inventory.write_text(
        f"[managers]\nlocalhost ansible_connection=local ansible_python_interpreter={sys.executable}"
    )
    content = {
        "hosts": "all",
        "gather_facts": False,
        "become": False,
        "module_defaults": {"swarm.cluster.swarm_restore_report": {"socket": str(folder / "socket")}},
        "vars": variables,
        "tasks": tasks,
    }
    book.write_text(json.dumps([content]))
    return play(inventory, playbook=str(book))


def list_problems(folder, names, items=(), routes=(), **variables):
    report = {"content": "{{ cluster_problems | to_json }}", "dest": str(folder / "result")}
    tasks = [{"ansible.builtin.import_tasks": str(TASKS / "restored.yml")}, {"ansible.builtin.copy": report}]
    with socketserver.ThreadingUnixStreamServer(str(folder / "socket"), Agent) as server:
        server.names, server.items, server.routes, server.polls = names, items, routes, 0
        threading.Thread(target=server.serve_forever, daemon=True).start()
        done = run_tasks(folder, tasks, {"cluster_volumes_restored": {}, **variables})
        server.shutdown()
    assert done.code == 0, done.said
    return json.loads((folder / "result").read_text()), server.polls, " ".join(done.said.split())


def test_slow_service_is_awaited_and_a_job_is_not(tmp_path):
    assert list_problems(tmp_path, ["slow", "job"])[:2] == ([], 2)


def test_each_problem_is_named_beside_the_running_services(tmp_path):
    problems, _, output = list_problems(
        tmp_path,
        ["broken", "slow"],
        routes=[{"Service": "slow", "Hosts": ["shop.test"], "Path": "/", "Certificates": []}],
        cluster_timeout=3,
        cluster_images_restored={"missing": ["swarm.internal/web@d"]},
        cluster_images_fetched={"stderr": "it is damaged"},
        cluster_volumes_restored={"failed": True, "msg": "no such volume"},
    )
    assert "swarm.internal/web@d" in problems[0]
    assert problems[0].endswith("it is damaged")
    assert problems[1:3] == [
        "no such volume",
        "The service broken is not ready: 0 of 1 tasks run; no such image",
    ]
    assert problems[3].startswith("The route https://shop.test/ is not ready: no proxy host is up")
    assert "service slow 1 of 1 tasks run" in output
    assert "service broken NOT READY" in output
    assert "[WARNING]: slow: ufw" in output


def test_report_has_the_age_of_backups_and_the_nodes_that_were_not_replaced(tmp_path):
    states = [("lost", "down"), ("reused", "down"), ("reused", "ready")]
    nodes = [{"Description": {"Hostname": name}, "Status": {"State": state}} for name, state in states]
    items = [ITEM | SAVED | {"Name": "shop_data", "State": "restored"}]
    output = list_problems(tmp_path, [], items, cluster_found={"nodes": nodes})[2]
    assert "volume shop_data restored 5cbcea09 2026-11-02T03:00:00Z 2h5m" in output
    assert "Former nodes that are down: lost. Remove" in output
    assert "swarmctl identity confirm ci --key SHA256:unconfirmed" in output
    assert "SHA256:active" not in output


def test_missing_data_is_named_without_waiting(tmp_path):
    problems, polls, _ = list_problems(tmp_path, ["broken"], [UPLOADS])
    assert (problems[0], polls) == ("The volume uploads of broken has no backup", 1)
    assert "cluster_skip_missing=true" in problems[1]


def test_one_option_continues_without_missing_data(tmp_path):
    never_saved = ITEM | {"Name": "new", "State": "restorable"}
    items = [UPLOADS, never_saved, UPLOADS | {"Kind": "image", "Name": "web"}]
    failure = {"failed": True, "msg": "new has no backup"}
    problems, _, output = list_problems(
        tmp_path, ["broken"], items, cluster_skip_missing=True, cluster_volumes_restored=failure
    )
    assert (problems, output.count("STARTED EMPTY")) == ([], 2)
    assert "broken is not started: the image web is missing" in output


def test_only_data_that_has_opted_out_starts_empty_without_the_option(tmp_path):
    items = [UPLOADS, UPLOADS | {"Name": "cache", "OptedOut": True}]
    problems, _, output = list_problems(tmp_path, [], items, cluster_hosts_are_off=True)
    assert (problems[:-1], "cache STARTED EMPTY" in output) == (
        ["The volume uploads of broken has no backup"],
        True,
    )


def test_volume_with_a_backup_is_never_given_up(tmp_path):
    items = [ITEM | SAVED | {"Name": "data", "State": "restorable"}]
    problems = list_problems(tmp_path, [], items, cluster_skip_missing=True)[0]
    assert problems == ["The volume data of broken was not restored"]


def test_services_are_not_awaited_without_their_volumes(tmp_path):
    problems, polls, output = list_problems(tmp_path, ["broken"], cluster_volumes=False)
    assert (problems, polls, "service broken NOT AWAITED" in output) == ([], 1, True)


def test_service_is_not_called_unready_while_data_is_missing(tmp_path):
    assert "service slow NOT AWAITED" in list_problems(tmp_path, ["slow"], [UPLOADS])[2]


@pytest.mark.parametrize("failed", [False, True])
def test_state_of_a_restored_swarm_is_reported(tmp_path, failed):
    problems, _, output = list_problems(
        tmp_path,
        [],
        cluster_fetched={"stdout": "it was made on host spare\nnote: Before it: 7432ddd0"},
        cluster_volumes_restored={"failed": failed, "msg": "choose"},
    )
    assert "7432ddd0" in output
    assert problems[:2] == (["choose", "Before it: 7432ddd0"] if failed else [])
    assert ("cluster_backup_id=ID" in str(problems)) == failed


@pytest.mark.parametrize(
    ("mode", "address", "is_refused"),
    [("", "192.0.2.1", True), ("isolated", "", True), ("isolated", "192.0.2.1", False)],
)
def test_rehearsal_refuses_a_host_of_production(tmp_path, mode, address, is_refused):
    before = {
        "member": True,
        "rehearsal": mode,
        "node_id": "a",
        "nodes": [{"ID": "a", "Status": {"Addr": address}}],
    }
    tasks = [
        {"ansible.builtin.set_fact": {"cluster_before": before}},
        {"ansible.builtin.import_tasks": str(TASKS / "rehearsal.yml")},
    ]
    done = run_tasks(tmp_path, tasks, {"cluster_rehearsal": True})
    assert (done.code, "Nothing was changed" in done.said) == (2 * is_refused, is_refused), done.said
