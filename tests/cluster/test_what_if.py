"""A host is lost as foretold, on real hosts, and the dashboard of a real manager shows it."""

from __future__ import annotations

import http.client
import json
import re
import threading
from pathlib import Path
from urllib.parse import quote, urlencode

import pytest

from swarm_agent.cli.dashboard import DO, PAGES, Door
from swarm_agent.cli.manager_choice import ManagerChoice
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SHELL, Lab, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.slow]

CREATE = ("service", "create", "--detach", "--stop-grace-period", "1s", "--name")
LOOP = (SHELL, "sh", "-c", "echo it is up; sleep 1000000")


def places(lab: Lab, service: str) -> dict[int, str]:
    """By slot, the ids of the nodes of tasks that should run; "" for none. Host names do not tell these hosts apart."""
    filters = quote(json.dumps({"service": [service], "desired-state": ["running"]}))
    return {task["Slot"]: task.get("NodeID", "") for task in lab[1].get(f"/tasks?filters={filters}")}


def test_a_host_is_lost_as_foretold(tmp_path: Path) -> None:
    with swarm_lab(tmp_path, (1, 2, 3)) as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address)
        token = lab[1].swarm("swarm", "join-token", "-q", "worker").strip()
        for number in (2, 3):
            lab[number].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")
        lost = lab.node_id(3)
        lab[1].swarm(*CREATE, "web", "--replicas", "5", *LOOP)
        lab[1].swarm(*CREATE, "db", "--constraint", f"node.id=={lost}", *LOOP)
        lab.running(1, "web", 5)
        lab.running(1, "db", 1)
        before = places(lab, "web")
        (foretold,) = json.loads(lab[1].ctl("whatif", "lose", lost, "--json", check=False))
        assert [one["Service"] for one in foretold["Stranded"]] == ["db"]
        assert lab.nodes(1)[lost]["Status"]["State"] == "ready", "nothing was changed"

        door = Door(ManagerChoice(lab[1].socket))
        server = threading.Thread(target=door.serve_forever)
        connection = http.client.HTTPConnection("127.0.0.1", door.server_port, timeout=20)
        server.start()
        try:

            def page(path: str, cookie: str = "") -> tuple[str, str]:
                connection.request("GET", path, headers={"Cookie": cookie, "Host": door.host})
                answer = connection.getresponse()
                return answer.read().decode(), answer.headers.get("Set-Cookie", "").partition(";")[0]

            _, cookie = page(door.link.partition(str(door.server_port))[2])
            assert "3 of 3 nodes are ready" in page(f"{PAGES}/nodes", cookie)[0]
            assert "6 of 6 paths between nodes are healthy" in page(f"{PAGES}/network", cookie)[0]
            assert "1 of 1 managers are available: no fault tolerance" in page(f"{PAGES}/managers", cookie)[0]
            assert "is up" in page(f"{PAGES}/logs/web", cookie)[0]
            plan = page(f"{PAGES}/plan?do=restart&service=web", cookie)[0]
            assert "Restart web: " in plan
            form = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', plan))
            connection.request(
                "POST",
                DO,
                urlencode(form),
                {"Cookie": cookie, "Host": door.host, "Origin": f"http://{door.host}"},
            )
            answer = connection.getresponse()
            assert (answer.status, answer.read()) == (303, b"")
            (entry,) = [
                one for one in lab[1].get("/swarm-agent/audit") if "TaskTemplate.ForceUpdate" in str(one)
            ]
            assert " of user 0 on " in entry["By"], "who pressed the button"
            until(
                lambda: lab[1].get("/services/web")["UpdateStatus"]["State"] == "completed",
                "the restart",
                120,
            )
            before = places(lab, "web")
            (foretold,) = json.loads(lab[1].ctl("whatif", "lose", lost, "--json", check=False))
            lab.cut(3)
            until(lambda: "2 of 3 nodes are ready" in page(f"{PAGES}/nodes", cookie)[0], "the picture", 10)
            assert "2 of 3 nodes were ready" in page(f"{PAGES}/time", cookie)[0]
            assert "state: ready → " in page(f"{PAGES}/time", cookie)[0]
        finally:
            connection.close()
            door.shutdown()
            door.server_close()
            server.join()
        moved = {one["Slot"] for one in foretold["Placed"]}
        assert moved == {slot for slot, node in before.items() if node == lost}
        assert moved

        def as_foretold() -> bool:
            after = places(lab, "web")
            return lost not in after.values() and all(
                after[slot] == node for slot, node in before.items() if slot not in moved
            )

        until(as_foretold, "the tasks as foretold", 60)
        until(lambda: lab.tasks(1, "db", "pending"), "the other one waits")
        lab.mend(3)
