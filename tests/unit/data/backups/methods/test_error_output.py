"""Secrets in the error output of a dump command."""

import pytest

from swarm_agent.data.backups.methods.error_output import hide_secrets


@pytest.mark.parametrize(
    ("script", "env", "target"),
    [
        ("mariadb-dump -uroot -phunter22 db | gzip", "A=b", "/other"),
        ("mariadb-dump --password='hunter22'", "A=b", "/other"),
        ("PGPASSWORD=hunter22 pg_dump", "A=b", "/other"),
        ("dump", "MYSQL_PWD=hunter22", "/other"),
        ("dump", "ALLOW_EMPTY_PASSWORD=1", "/run/secrets/db"),
        ("dump", "DB_PASSWORD_FILE=/etc/db", "/etc/db"),
    ],
)
def test_only_the_secret_is_hidden(tmp_path, script, env, target):
    (tmp_path / "file").write_text("root\n" if target == "/other" else "hunter22\n")
    mounts = [{"Source": str(tmp_path / "file"), "Destination": target}]
    container = {"Config": {"Env": [env]}, "Mounts": mounts}
    text = hide_secrets("error 1045 for root: hunter22 (/etc/db)", ("sh", "-c", script), container)
    assert text == "error 1045 for root: *** (/etc/db)"
