"""PostgreSQL and its client get their password as a variable, on a real engine."""

import json

import pytest

from tests.cluster.network.lab import until
from tests.cluster.test_postgres_layouts import IMAGE, stack  # noqa: F401 - a fixture
from tests.cluster.test_volume_backups import PREFIX

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]

LABEL = "swarm-agent.secret-env"
FIRST, SECOND = "planted-first $1 'ä'", "planted-second"
PSQL = ("psql", "-h", "db", "-U", "app", "-Atc")
CLIENT = {
    "image": f"{IMAGE}:flat",
    "entrypoint": [],
    "command": ["sleep", "10000"],
    "stop_grace_period": "0s",
    "secrets": ["db-password"],
    "deploy": {"labels": {LABEL: "PGPASSWORD=db-password", "swarm-agent.ephemeral-volumes": "all"}},
}


def deploy(site, password):
    """Only the client follows a new password, because the server reads its own just once."""
    site.declare("db", dump="", secrets=["db-password", "role"], environment={})
    labels = site.services["db"]["deploy"]["labels"]
    del labels[f"{PREFIX}consistency"]
    labels |= {LABEL: "POSTGRES_PASSWORD=db-password, POSTGRES_USER=role", "swarm-agent.secrets": "pin"}
    (site.folder / "password").write_text(f"{password}\n")
    (site.folder / "role").write_text("app\n")
    project = {
        "version": "3.8",
        "services": {"db": site.services["db"], "web": CLIENT},
        "volumes": {"db": {}},
        "secrets": {"db-password": {"file": "password"}, "role": {"file": "role"}},
    }
    (site.folder / "compose.yaml").write_text(json.dumps(project))
    return site.host.ctl(
        "stack", "deploy", "--resolve-image=never", "-c", f"{site.folder}/compose.yaml", "shop"
    )


def get_client(site, service="shop_web"):
    return site.lab.running(1, service, 1)[0]["Status"]["ContainerStatus"]["ContainerID"]


def query(site, sql):
    """Send it as input, because the engine's events have the command line of an exec."""
    command = ("exec", "-i", get_client(site), *PSQL[:-1], "-At", "postgres")
    return site.host.swarm(*command, input=sql, check=False).strip()


def test_client_logs_in_and_follows_a_rotation(stack):  # noqa: F811
    host = stack.host
    shown = deploy(stack, FIRST)
    until(lambda: query(stack, "select current_user") == "app", "the client's login", 120)
    query(stack, "create table orders as select generate_series(1, 100)")
    shown += host.ctl("volume", "backup", "shop_db")
    assert "100 rows in 1 table" in host.ctl("volume", "verify", "shop_db", "--load")

    first = get_client(stack)
    host.kill_agent()
    host.start_agent()
    assert "PGPASSWORD=***" in host.get(f"/containers/{first}/json")["Config"]["Env"]
    until(lambda: not host.run_ctl("stack", "ps", "shop").returncode, "the leader", 60)
    assert query(stack, f"alter role app password '{SECOND}'") == "ALTER ROLE"
    assert (query(stack, "select 1"), get_client(stack)) == ("", first)

    shown += deploy(stack, SECOND)
    assert query(stack, "select count(*) from orders") == "100"
    assert host.ctl("run", "shop_web", "--", *PSQL, "select current_user", "postgres") == "app\n"
    refused = host.run_ctl("run", "-e", "PGPASSWORD=wrong", "shop_web", "--", *PSQL, "select 2", "postgres")
    assert "password authentication failed" in refused.stderr

    assert f"PGPASSWORD={SECOND}" in host.docker("inspect", get_client(stack))
    shown += host.swarm("inspect", *host.swarm("ps", "-aq").split()) + host.ctl("stack", "history", "shop")
    shown += host.swarm("service", "logs", "--details", "shop_web") + host.run_ctl("doctor").stdout
    shown += host.swarm("events", "--since=1h", "--until=0s") + (host.folder / "agent.log").read_text()
    for path in ("/services", "/tasks", "/containers/json", "/swarm-agent/stacks/shop", "/swarm-agent/audit"):
        shown += json.dumps(host.get(path))
    assert "planted" not in shown
    assert not host.space.run("grep", "-rl", "planted-", str(host.folder / "state"), check=False)


def test_docker_deploys_a_secret_with_a_versioned_name(stack):  # noqa: F811
    file = stack.folder / "compose.yaml"
    for version, password in enumerate((FIRST, SECOND)):
        (stack.folder / "password").write_text(f"{password}\n")
        secrets = {"db-password": {"file": "password", "name": f"password-v{version}"}}
        file.write_text(json.dumps({"version": "3.8", "services": {"web": CLIENT}, "secrets": secrets}))
        stack.host.swarm("stack", "deploy", "--resolve-image=never", "-c", str(file), "shop")

        def has_password(password=password):
            script = ("sh", "-c", 'printf %s "$PGPASSWORD"')
            return stack.host.docker("exec", get_client(stack), *script, check=False) == password

        until(has_password, f"version {version} in the variable", 90)
