"""The alerting rules, judged by Prometheus' own tool: each fires when it should, and only then."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.cluster import programs
from tests.unit.diagnostics.metrics.test_expressions import RULES, dashboard_expressions

STEP = "10m"
SOON, LATE = "2h", "1d2h"  # by then each rule fires with its series below; only that of backups is late
DOCTOR = ("NO_SPARE_MANAGER", "NODE_DOWN", "NODE_FULL", "CERTIFICATE_LATE", "SERVICE_SHORT", "UPDATE_PAUSED", "NETWORK_FULL", "STATE_DIFFERS")  # fmt: skip
WELL = {
    'swarm_manager_leader{instance="a"}': "0",
    'swarm_manager_leader{instance="b"}': "1",
    'swarm_manager_last_backup_timestamp_seconds{instance="a"}': "0+600",  # one at each step
    'swarm_manager_last_backup_timestamp_seconds{instance="b"}': "0",
    "swarm_control_faults_total": "0",
    "swarm_hosts_that_may_be_lost": "3",
    "swarm_hosts_up": "4",
    **{f'swarm_doctor_findings{{code="{code}"}}': "0" for code in DOCTOR},
}
DOWN = 'swarm_service_findings{code="SERVICE_FAILED", service="web", severity="critical"}'
ILL = {
    "SwarmWithoutLeader": ('swarm_manager_leader{instance="b"}', "0"),
    "SwarmNoSpareManager": ('swarm_doctor_findings{code="NO_SPARE_MANAGER"}', "1"),
    "SwarmNoHostToSpare": ("swarm_hosts_that_may_be_lost", "0"),
    "SwarmNodeDown": ('swarm_doctor_findings{code="NODE_DOWN"}', "2"),
    "SwarmNodeFull": ('swarm_doctor_findings{code="NODE_FULL"}', "1"),
    "SwarmNodeImpaired": ('swarm_manager_node_conditions{type="EngineUnavailable"}', "1"),
    "SwarmCertificateLate": ('swarm_doctor_findings{code="CERTIFICATE_LATE"}', "1"),
    "SwarmServiceShort": ('swarm_doctor_findings{code="SERVICE_SHORT"}', "1"),
    "SwarmServiceDown": (DOWN, "1"),
    "SwarmOomKilled": ('swarm_doctor_findings{code="OOM_KILLED"}', "1"),
    "SwarmCpuThrottled": ('swarm_doctor_findings{code="CPU_THROTTLED"}', "1"),
    "SwarmAutoscalingLimited": ('swarm_doctor_findings{code="AUTOSCALE_AT_MAXIMUM"}', "1"),
    "SwarmUpdatePaused": ('swarm_doctor_findings{code="UPDATE_PAUSED"}', "1"),
    "SwarmNetworkFull": ('swarm_doctor_findings{code="NETWORK_FULL"}', "1"),
    "SwarmStateDiffers": ('swarm_doctor_findings{code="STATE_DIFFERS"}', "1"),
    "SwarmBackupOld": ('swarm_manager_last_backup_timestamp_seconds{instance="a"}', "0"),
    "SwarmStateBackupFailed": ('swarm_doctor_findings{code="STATE_BACKUP_FAILED"}', "1"),
    "SwarmVolumeBackupFailed": ('swarm_doctor_findings{code="VOLUME_BACKUP_FAILED"}', "1"),
    "SwarmVolumeBackupOverdue": ('swarm_doctor_findings{code="VOLUME_BACKUP_OVERDUE"}', "1"),
    "SwarmVolumeUnavailable": ('swarm_doctor_findings{code="VOLUME_UNAVAILABLE"}', "1"),
    "SwarmVolumeReplicationDegraded": ('swarm_doctor_findings{code="VOLUME_REPLICATION_DEGRADED"}', "1"),
    "SwarmRouteUnavailable": ('swarm_doctor_findings{code="ROUTE_UNAVAILABLE"}', "1"),
    "SwarmRouteCertificate": ('swarm_doctor_findings{code="ROUTE_DNS_MISMATCH"}', "1"),
    "SwarmRouteCertificateExpired": ('swarm_route_certificate_expiry_timestamp_seconds{host="a"}', "1"),
    "SwarmCriticalFinding": ('swarm_doctor_findings{code="PATH_BLOCKED"}', "1"),
    "SwarmWarningFinding": ('swarm_doctor_findings{code="JOB_FAILED"}', "1"),
    "SwarmAgentBug": ("swarm_control_faults_total", "3"),
}


@pytest.fixture(scope="module")
def promtool():
    return shutil.which("promtool") or str(programs.require("prometheus") / "usr/bin/promtool")


def _series(values: dict[str, str]) -> list[dict[str, str]]:
    """``value`` or ``first+difference``, for a day and some hours."""
    return [{"series": name, "values": f"{v if '+' in v else v + '+0'}x160"} for name, v in values.items()]


def test_each_rule_fires_alone(promtool: str, tmp_path: Path) -> None:
    (group,) = yaml.safe_load(RULES.read_text())["groups"]
    assert {rule["alert"] for rule in group["rules"] if "alert" in rule} == set(ILL)
    silent = {name: value for name, value in WELL.items() if not name.startswith("swarm_manager_leader")}
    worlds = [(None, WELL), ("SwarmWithoutLeader", silent)]
    worlds += [(fault, {**WELL, series: value}) for fault, (series, value) in ILL.items()]
    cases = []
    for fault, values in worlds:
        names = [fault, "SwarmWarningFinding"] if fault == "SwarmServiceDown" else [fault]
        firing = {
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": LATE if fault in (None, "SwarmBackupOld") else SOON,
            "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in names if name],
        }
        cases.append({"interval": STEP, "input_series": _series(values), "promql_expr_test": [firing]})
    run_cases(promtool, tmp_path, cases)


def test_alerts_name_the_service_and_keep_other_findings(promtool, tmp_path):
    values = {
        'swarm_doctor_findings{code="SERVICE_SHORT"}': "1",
        'swarm_service_findings{code="SERVICE_SHORT", service="web", severity="critical"}': "1",
        'swarm_service_desired_tasks{service="web"}': "2",
        'swarm_service_running_tasks{service="web"}': "0",
        'swarm_service_restarts_total{service="web"}': "0+1",
        'swarm_doctor_findings{code="PORT_HELD"}': "3",
        'swarm_service_findings{code="PORT_HELD", service="db", severity="warning"}': "1",
    }
    tasks = "Tasks: 2 desired, 0 running, 6 restarted in the last hour. swarmctl why web shows the cause."
    advice, held = "swarmctl doctor names the cause and the fix.", {"code": "PORT_HELD"}
    short = {"service": "web", "code": "SERVICE_SHORT"}
    expected = {
        "SwarmServiceDown": [({"service": "web", "severity": "critical"}, "web has no working task", tasks)],
        "SwarmServiceShort": [(short, "web has fewer working tasks than declared", tasks)],
        "SwarmWarningFinding": [
            (held | {"service": "db"}, "1 findings of the code PORT_HELD for db", advice),
            (held, "2 findings of the code PORT_HELD", advice),
        ],
    }
    checks = [
        {
            "eval_time": SOON,
            "alertname": name,
            "exp_alerts": [
                {
                    "exp_labels": {"severity": "warning"} | labels,
                    "exp_annotations": {"summary": summary, "description": description},
                }
                for labels, summary, description in alerts
            ],
        }
        for name, alerts in expected.items()
    ]
    case = {"interval": STEP, "input_series": _series(WELL | values), "alert_rule_test": checks}
    run_cases(promtool, tmp_path, [case])


@pytest.mark.parametrize(("leads", "down", "shown"), [("1", "2", [2]), ("1", None, [0]), ("0", None, [])])
def test_nodes_not_ready_is_unknown_without_a_leader(promtool, tmp_path, leads, down, shown):
    (expression,) = (one for one in dashboard_expressions() if 'state!="ready"' in one)
    values = {
        'swarm_manager_leader{instance="a"}': leads,
        'swarm_manager_nodes{instance="b", state="down"}': "7",
    }
    values |= {'swarm_manager_nodes{instance="a", state="down"}': down} if down else {}
    check = {"expr": expression, "eval_time": STEP, "exp_samples": [{"value": value} for value in shown]}
    run_cases(
        promtool, tmp_path, [{"interval": STEP, "input_series": _series(values), "promql_expr_test": [check]}]
    )


def run_cases(promtool, tmp_path, cases):
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": STEP, "tests": cases}))
    said = subprocess.run([promtool, "test", "rules", file], capture_output=True, text=True, check=False)
    assert said.returncode == 0, said.stdout + said.stderr


def test_prometheus_understands_the_dashboard(promtool: str, tmp_path: Path) -> None:
    rules = [
        {"record": f"panel:{n}", "expr": expression} for n, expression in enumerate(dashboard_expressions())
    ]
    file = tmp_path / "rules.yml"
    file.write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    said = subprocess.run([promtool, "check", "rules", file], capture_output=True, text=True, check=False)
    assert said.returncode == 0, said.stdout + said.stderr
