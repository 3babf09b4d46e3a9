"""``site.yml`` declares each of the swarm's settings once, in order, and prints no secret."""

import json

import pytest

from tests.ansible.fake_hosts import run_playbook, write_members
from tests.ansible.test_site_summary import build_node

pytestmark = pytest.mark.part("unit-long")
SECRET = "hunter2"
ACME = {"directory": "https://ca.invalid", "agree_to_terms": True, "eab_key_id": "a", "eab_hmac_key": SECRET}
CALLS = [
    {"notification_urls": {"team": f"https://chat.invalid/{SECRET}"}},
    {"trusted_fronts": ["192.0.2.1"]},
    {"acme": ACME},
    {"keep_images": False},
    {"defaults": "recommended"},
    {"backup_targets": {"main": {"repository": "/backups", "password": SECRET}}},
]


@pytest.mark.parametrize(
    ("result", "code", "expected"),
    [({"changed": True}, 0, CALLS), ({"failed": True, "msg": "refused"}, 2, CALLS[:1])],
    ids=["accepted", "refused"],
)
def test_settings_are_declared_in_order_until_one_fails(tmp_path, result, code, expected):
    variables = {f"swarm_{key}": value for call in CALLS for key, value in call.items() if key != "acme"}
    variables |= {f"swarm_acme_{key}": value for key, value in ACME.items()}
    (tmp_path / "vars.json").write_text(json.dumps(variables))
    write_members(tmp_path, [build_node(name, "manager") for name in ("m1", "m2")], swarm_settings=result)
    run = run_playbook(tmp_path, "[managers]\nm[1:2]", "swarm.cluster.site", "--extra-vars=@vars.json", "-v")
    sent = [arguments for _host, module, arguments in run.calls if module == "swarm_settings"]
    assert (run.code, sent, SECRET in run.output) == (code, expected, False)
