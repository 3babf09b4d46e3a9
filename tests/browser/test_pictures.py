"""Every page with a busy swarm's data. ``SWARM_PICTURES=DIRECTORY`` saves screenshots for design work."""

from __future__ import annotations

import math
import os
from pathlib import Path
from typing import Any

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, expect

from swarm_agent.core.manager.log_reading import LogLine
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.examination import Examination, PathReport
from swarm_agent.core.objects.samples import ALL_TASKS, NodeSample, UsagePoint, UsageSample
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.diagnostics.leader.doctor import Diagnosis
from swarm_agent.diagnostics.views.past import Past
from tests.browser.test_pages import Change, Visitor, see
from tests.unit.core.api.backend_double import House, replace
from tests.unit.core.api.test_swarmctl_calls import create, update, with_nodes
from tests.unit.diagnostics.dashboard.test_dashboard_content import crash

pytestmark = pytest.mark.slow

PICTURES = os.environ.get("SWARM_PICTURES", "")
BEGIN = 1_797_000_000 * SECOND
PAGES = {
    "overview": ("", "4 problems need attention"),
    "nodes": ("nodes", "3 of 4 nodes are ready"),
    "services": ("services", "2 of 5 services are healthy, 1 updating"),
    "service": ("services/shop_web", "shop_web is updating: 4 of 4 tasks running, 2 updated"),
    "crashing": ("services/shop_mail", "shop_mail is crash-looping: 0 of 1 tasks running"),
    "node": ("nodes?node=host2", "host2 is ready"),
    "task": ("", ""),
    "logs": ("logs/shop_web", "Logs of shop_web"),
    "search": ("logs/shop_web?q=get+-img", "Logs of shop_web"),
    "stacks": ("stacks", "1 stack, 1 with problems"),
    "stack": ("stacks?stack=shop", ""),
    "network": ("network", "6 of 12 paths between nodes are healthy, 6 not measured"),
    "managers": ("managers", "1 of 1 managers are available: no fault tolerance"),
    "what-if": ("what-if", ""),
    "time": ("time?minutes=5", ""),
    "plan": ("plan?do=drain&node=host2", ""),
}


def a_service(name: str, replicas: int, image: str, **more: Any) -> dict[str, Any]:
    template = {"ContainerSpec": {"Image": image}, **more.pop("template", {})}
    return {
        "Name": f"shop_{name}",
        "Labels": {STACK_LABEL: "shop"},
        "TaskTemplate": template,
        "Mode": {"Replicated": {"Replicas": replicas}},
        **more,
    }


def add_usage(backend):
    def add(id_, size):
        backend.usage.history[id_] = tuple(
            UsagePoint(60 * n - 30, size * (0.12 + math.sin(n / 4) / 25), size * (150 - n) << 20)
            for n in range(60, 0, -1)
        )
        return UsageSample(size * 12 * 10**7, 0, size * 150 << 20, size * 9000, size * 70_000)

    add(ALL_TASKS, 9)
    for service in backend.store.services.all():
        add(service.id, service.spec.mode.replicated.replicas)
    for node in backend.store.nodes.all():
        tasks = {task.id: add(task.id, 1) for task in backend.store.tasks.by("node", node.id) if task.ready}
        backend.usage.nodes[node.id] = NodeSample(add(node.id, len(tasks) + 2), tasks, 61 << 30, 100 << 30)


async def a_day(home: House) -> None:
    backend, clock = home.backend, [BEGIN]
    backend.now = lambda: clock[0] + backend.store.index  # type: ignore[method-assign]

    backend.remembered = Past(backend.store)

    def wait(minutes: float) -> None:
        clock[0] += int(minutes * 60 * SECOND)

    web = {"EndpointSpec": {"Ports": [{"Protocol": "tcp", "PublishedPort": 80, "TargetPort": 8080}]}}
    web["template"] = {"Resources": {"Limits": {"NanoCPUs": 10**9 // 4, "MemoryBytes": 1 << 28}}}
    slow = {"UpdateConfig": {"Parallelism": 2, "Delay": 600 * SECOND, "Order": "start-first"}}
    with_nodes(home, "host2", "host3", "host4")
    for name, replicas, image in (
        ("cache", 2, "valkey:8"),
        ("mail", 1, "mailer:2.1"),
        ("search", 3, "search:5"),
    ):
        await create(home, a_service(name, replicas, image))
        wait(7)
    await create(home, a_service("web", 4, "shop:1.8", **web, **slow))
    wait(45)
    lost = next(one for one in backend.store.nodes.all() if one.description.hostname == "host4")
    backend.put(replace(lost, status=replace(lost.status, state=NodeState.DOWN, since=backend.now())))
    backend.settle()
    wait(11)
    large = {"template": {"Resources": {"Reservations": {"MemoryBytes": 64 << 30}}}}
    await create(home, a_service("reports", 1, "reports:1", **large))
    wait(2)
    await update(home, a_service("web", 4, "shop:1.9", **web, **slow))
    wait(1.5)
    crash(backend, "shop_mail", "task: non-zero exit (137): out of memory", Cause.OUT_OF_MEMORY)
    wait(0.6)  # until that is a finding
    add_usage(backend)
    ids = [one.id for one in backend.store.nodes.all() if one.id != lost.id]
    examined = {
        a: Examination(
            paths=tuple(
                PathReport(node_id=b, latency=0.0002 + (ids.index(a) + ids.index(b)) / 9000, large=True)
                for b in ids
                if b != a
            )
        )
        for a in ids
    }
    backend.diagnosis = Diagnosis((), examined)
    backend.logs_go_on = True
    tasks = [one for one in backend.store.tasks.all() if one.service_name == "shop_web" and one.ready]
    said = ("GET / 200 12 ms", "GET /basket 200 31 ms", "POST /order 201 55 ms", "GET /img/7.png 304 2 ms")
    backend.lines = [
        LogLine(tasks[number % len(tasks)], 1, f"2026-12-11T14:13:{number:02}.412345678Z".encode(), b"", f"{text}\n".encode())
        for number, text in enumerate(said * 3)
    ]  # fmt: skip


def test_a_day(tmp_path: Path) -> None:
    def look(found: Browser, link: str, change: Change) -> None:
        first = found.new_context()
        base = Visitor(first, link).base
        task = next(
            one
            for one in change(lambda backend: list(backend.store.tasks.all()))
            if one.service_name == "shop_web" and one.ready
        )
        for scheme, width in (("light", 1360), ("dark", 390)):
            context = found.new_context(color_scheme=scheme, viewport={"width": width, "height": 800})
            context.add_cookies(first.cookies())  # type: ignore[arg-type]
            one = Visitor(context, f"{base}/")
            for name, (path, said) in PAGES.items():
                one.go(f"tasks/{task.id}" if name == "task" else path)
                if said:
                    expect(one.page.locator("h1")).to_have_text(said)
                if width == 390:
                    assert one.page.locator("header").bounding_box()["height"] < 90
                    for control in one.page.locator("nav a, button:visible, .exit, .title > a").all():
                        assert control.bounding_box()["height"] >= 44, "a finger needs that"
                    for table in one.page.get_by_role("region", name="Affected tasks").all():
                        assert table.evaluate("one => one.scrollWidth <= one.clientWidth")
                if PICTURES:
                    one.page.screenshot(path=Path(PICTURES, f"{name}-{scheme}.png"), full_page=True)
                if name in ("overview", "crashing", "task", "search"):
                    assert [rule["nodes"][0] for rule in Axe().run(one.page).response["violations"]] == [], (
                        name
                    )
            assert not one.wrong

    see(tmp_path, look, a_day)
