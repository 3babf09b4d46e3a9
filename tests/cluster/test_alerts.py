"""The alerting rules, judged by Prometheus' own tool: each fires when it should, and only then."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.cluster import programs
from tests.unit.observe.test_expressions import RULES, dashboard_expressions

STEP = "10m"
LATE = "1d2h"  # after this long, each rule with its series below fires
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
ILL = {
    "SwarmWithoutLeader": ('swarm_manager_leader{instance="b"}', "0"),
    "SwarmNoSpareManager": ('swarm_doctor_findings{code="NO_SPARE_MANAGER"}', "1"),
    "SwarmNoHostToSpare": ("swarm_hosts_that_may_be_lost", "0"),
    "SwarmNodeDown": ('swarm_doctor_findings{code="NODE_DOWN"}', "2"),
    "SwarmNodeFull": ('swarm_doctor_findings{code="NODE_FULL"}', "1"),
    "SwarmNodeImpaired": ('swarm_manager_node_conditions{type="EngineUnavailable"}', "1"),
    "SwarmCertificateLate": ('swarm_doctor_findings{code="CERTIFICATE_LATE"}', "1"),
    "SwarmServiceShort": ('swarm_doctor_findings{code="SERVICE_SHORT"}', "1"),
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
    rules = {
        rule["alert"] for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]
    }
    assert rules == set(ILL)
    silent = {name: value for name, value in WELL.items() if not name.startswith("swarm_manager_leader")}
    worlds = [(None, WELL), ("SwarmWithoutLeader", silent)]
    worlds += [(fault, {**WELL, series: value}) for fault, (series, value) in ILL.items()]
    cases = []
    for fault, values in worlds:
        firing = {
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": LATE,
            "exp_samples": [{"labels": f'{{alertname="{fault}"}}', "value": 1}] if fault else [],
        }
        cases.append({"interval": STEP, "input_series": _series(values), "promql_expr_test": [firing]})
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
