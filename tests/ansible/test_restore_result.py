"""The end of restore.yml waits for the services and names what is not back, against a fake agent."""

import http.server
import json
import socketserver
import sys
import threading
from pathlib import Path

import pytest

from devtools.hosts.swarm import play

pytestmark = pytest.mark.part("cluster-services")

TASKS = Path(__file__).parents[2] / "playbooks/tasks/restored.yml"
MODES = {"slow": {"Replicated": {}}, "broken": {"Replicated": {}}, "job": {"ReplicatedJob": {}}}


class Agent(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        found = []
        if self.path == "/info":
            found = {"Swarm": {"LocalNodeState": "active", "ControlAvailable": True}}
        elif self.path.startswith("/services"):
            self.server.polls += 1
            found = [{"ID": name, "Spec": {"Name": name, "Mode": MODES[name]}} for name in self.server.names]
        elif "slow" in self.path and self.server.polls > 1:
            found = [{"Slot": 1, "DesiredState": "running", "Status": {"State": "running"}}]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(found).encode())

    def log_message(self, *_arguments):
        pass


def list_problems(folder, names, **variables):
    inventory, book = folder / "inventory", folder / "book.yml"
    inventory.write_text(f"localhost ansible_connection=local ansible_python_interpreter={sys.executable}")
    report = {"content": "{{ cluster_problems | to_json }}", "dest": str(folder / "result")}
    content = {
        "hosts": "all",
        "gather_facts": False,
        "become": False,
        "module_defaults": {"swarm.cluster.swarm_service_info": {"socket": str(folder / "socket")}},
        "vars": {"cluster_volumes_restored": {}, **variables},
        "tasks": [{"ansible.builtin.import_tasks": str(TASKS)}, {"ansible.builtin.copy": report}],
    }
    book.write_text(json.dumps([content]))
    with socketserver.ThreadingUnixStreamServer(str(folder / "socket"), Agent) as server:
        server.names, server.polls = names, 0
        threading.Thread(target=server.serve_forever, daemon=True).start()
        done = play(inventory, playbook=str(book))
        server.shutdown()
    assert done.code == 0, done.said
    return json.loads((folder / "result").read_text()), server.polls, done.said


def test_slow_service_is_awaited_and_a_job_is_not(tmp_path):
    assert list_problems(tmp_path, ["slow", "job"])[:2] == ([], 2)


def test_each_problem_is_named_beside_the_running_services(tmp_path):
    problems, _, output = list_problems(
        tmp_path,
        ["broken", "slow"],
        cluster_timeout=3,
        cluster_images_restored={"missing": ["swarm.internal/web@d"]},
        cluster_images_fetched={"stderr": "it is damaged"},
        cluster_volumes_restored={"failed": True, "msg": "no such volume"},
    )
    assert "swarm.internal/web@d" in problems[0]
    assert problems[0].endswith("it is damaged")
    assert problems[1:] == ["no such volume", "Service broken is not ready: 0 of 1 tasks run"]
    assert "Services that run: slow" in output


def test_report_names_the_volumes_and_the_nodes_that_were_not_replaced(tmp_path):
    states = [("lost", "down"), ("reused", "down"), ("reused", "ready")]
    nodes = [{"Description": {"Hostname": name}, "Status": {"State": state}} for name, state in states]
    restored = {"volumes": ["shop_data"]}
    output = list_problems(tmp_path, [], cluster_found={"nodes": nodes}, cluster_volumes_restored=restored)[2]
    assert "Volumes restored: shop_data. The backups of this swarm take precedence" in " ".join(
        output.split()
    )
    assert "Former nodes that are down: lost. Remove" in " ".join(output.split())


def test_services_are_not_awaited_without_their_volumes(tmp_path):
    problems, polls, output = list_problems(tmp_path, ["broken"], cluster_volumes=False)
    assert (problems, polls, "Service broken is not ready" in output) == ([], 1, True)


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
