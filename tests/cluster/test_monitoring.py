"""A crash loop on one real host: its first log, and ``examples/monitoring`` in real Prometheus."""

import json
import re
import tarfile
from urllib.parse import urlencode

import pytest

from tests.cluster.https.proxy_lab import build_create_command, run_proxies
from tests.cluster.network.lab import run, until
from tests.cluster.programs import require
from tests.cluster.swarm_lab import ROOT, SHELL, swarm_lab
from tests.unit.diagnostics.metrics.test_expressions import dashboard_expressions

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-api")]

CREATE = ("service", "create", "-d", "--no-resolve-image", "--stop-grace-period=0s")
CRASH = "test -e /d/lock && echo stale lock && exit 1; touch /d/lock; echo the-real-cause; sleep 2; exit 1"
PREFIX = "registry.invalid/"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("monitoring"), (1,), volumes=True) as lab:
        host = lab[1]
        host.kill_agent()
        host.metrics_addr = "0.0.0.0:9323"
        host.start_agent()
        host.swarm("swarm", "init", "--advertise-addr", host.address, "--dispatcher-heartbeat=30s")
        mount = f"--mount=type=bind,source={tmp_path_factory.mktemp('lock')},target=/d"
        host.swarm(*CREATE, "--name=app", "--restart-delay=100ms", mount, SHELL, "sh", "-c", CRASH)
        yield lab


def test_first_failure_outlasts_a_crash_loop(lab):
    def read_log():
        done = lab[1].run_ctl("logs", "--since", "24h", "app")
        return done if re.search(r"no longer has the logs of [3-9] tasks", done.stderr) else None

    done = until(read_log, "deleted tasks", 180)
    first, *later = (line.partition(" | ")[2] for line in done.stdout.splitlines())
    assert (first, set(later)) == ("the-real-cause", {"stale lock"})
    assert done.stderr.startswith("note: the log begins at ")
    assert re.search(
        r"first failure: .*\n +\| the-real-cause\n.*\n +\| stale lock\n", lab[1].ctl("why", "app")
    )
    assert len(lab[1].docker("ps", "-aq", "--filter=name=app").split()) <= 6  # one may await its removal


def test_large_logs_are_merged_completely(lab):
    script = "busybox seq 30000; echo end; exec sleep 1000"  # together over MAX_COLLECTED
    lab[1].swarm(*CREATE, "--name=big", "--replicas=3", SHELL, "sh", "-c", script)
    until(lambda: lab[1].ctl("logs", "-n1", "big").count("| end") == 3, "the last lines", 60)
    for words, count in (((), 30001), (("-n", "1000"), 1000)):
        lines = lab[1].ctl("logs", "-t", *words, "big").splitlines()
        stamps = [line.partition(" ")[0] for line in lines]
        assert (len(lines), stamps == sorted(stamps)) == (3 * count, True)
    lab[1].swarm("service", "rm", "big")


def import_prometheus(host, folder):
    """Build an image with the entry point, user and data directory of the official one."""
    program = require("prometheus") / "usr/bin/prometheus"
    with tarfile.open(folder / "prometheus.tar", "w", dereference=True) as archive:
        archive.add(program, "bin/prometheus")
        for library in re.findall(r"/\S+", run("ldd", str(program))):
            archive.add(library)
        data = tarfile.TarInfo("prometheus")
        data.type, data.uid, data.mode = tarfile.DIRTYPE, 65534, 0o755
        archive.addfile(data)
    changes = ("-c", 'ENTRYPOINT ["/bin/prometheus"]', "-c", "USER 65534", "-c", "VOLUME /prometheus")
    host.docker("import", *changes, str(folder / "prometheus.tar"), f"{PREFIX}prom/prometheus:v2.53.0")


def ask_prometheus(host, path, **query):
    url = f"http://127.0.0.1:9090/api/v1/{path}?{urlencode(query)}"
    text = host.space.run("curl", "-sf", "-m10", "--noproxy", "*", url, check=False)
    return json.loads(text)["data"] if text else {}


def query_replicas(host, name):
    return host.swarm("service", "ls", f"--filter=name={name}", "--format={{.Replicas}}").strip()


def add_subjects_of_panels(host, folder):
    """Give the swarm a route, backups, a paused update and services that have no task on purpose."""
    host.swarm("secret", "create", "password", "-", input="hunter2\n")
    backup = {"repository": folder, "secret": "password", "consistency": "stop"}
    labels = (f"--label=swarm-agent.volume.backup.{key}={value}" for key, value in backup.items())
    host.swarm(*build_create_command("web", "shop.test", "--mount=source=data,target=/data", *labels))
    host.swarm(*CREATE, "--name=migrate", "--restart-condition=on-failure", SHELL, "echo", "done")
    for name in ("stopped", "paused"):
        host.swarm(*CREATE, f"--name={name}", SHELL, "sleep", "1000")
    until(lambda: host.run_ctl("volume", "backup", "data").returncode == 0, "a backup of the volume", 90)
    try:
        until(lambda: query_replicas(host, "web") == "1/1", "web to run after its backup", 60)
    finally:
        print(host.run_ctl("why", "web").stdout)
    host.ctl("stop", "stopped")
    host.swarm("service", "update", "-d", "--no-resolve-image", "--entrypoint=/missing", "paused")
    host.swarm(*CREATE, "--name=nowhere", "--constraint=node.labels.disk==ssd", SHELL, "sleep", "1000")
    host.ctl("backup", str(folder / "state.backup"), f"--key-file={folder}/key")


def test_example_names_the_crashing_service(lab, tmp_path, monkeypatch):
    host = lab[1]
    import_prometheus(host, tmp_path)
    monkeypatch.setenv("IMAGE_PREFIX", PREFIX)
    monkeypatch.chdir(ROOT / "examples/monitoring")
    done = host.run_ctl("stack", "deploy", "--resolve-image=never")
    assert (done.returncode, "warning" in done.stderr) == (0, False), done.stderr

    def query(expression):
        return ask_prometheus(host, "query", query=expression).get("result")

    def find_alert():
        alerts = [one for one in ask_prometheus(host, "alerts")["alerts"] if one["state"] == "firing"]
        wanted = {"alertname": "SwarmServiceDown", "service": "app", "severity": "critical"}
        return next((one["annotations"] for one in alerts if one["labels"] == wanted), None)

    with run_proxies(lab, tmp_path, (1,)):
        add_subjects_of_panels(host, tmp_path)
        until(lambda: query('up{job="swarm-agent"} == 1'), "a scrape", 90)
        alert = until(find_alert, "the alert", 240)
        assert alert["summary"] == "app has no working task"
        assert re.match(r"Tasks: 1 desired, [01] running, \d+ restarted .* why app ", alert["description"])
        empty = dashboard_expressions()

        def has_all_data():
            empty[:] = [expression for expression in empty if not query(expression)]
            return not empty

        try:
            until(has_all_data, "data for every panel", 120)
        finally:
            print("without data:", empty)
    assert len(query('swarm_service_desired_tasks{service=~"migrate|stopped"} == 0')) == 2
    assert query('count_over_time(ALERTS{service=~"migrate|stopped"}[1h])') == []
    (group,) = ask_prometheus(host, "rules")["groups"]
    assert {rule["health"] for rule in group["rules"]} == {"ok"}
