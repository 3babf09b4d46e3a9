"""The README's tools and inventory, and then the blocks of docs/roles.md, in order and without a retry."""

import json
from pathlib import PurePosixPath

import pytest

from devtools.hosts.readme import REGISTRY, push_nginx
from tests.getting_started.world import DOMAIN, create_world
from tests.lib.manual import list_steps


def build_command(step):
    """Return the commands with which a reader copies a block. A YAML block begins with its file's name."""
    if step.language == "sh":
        return step.text
    if step.language == "ini":
        return f"cat >>hosts.ini <<END\n{step.text}END"
    path = PurePosixPath(step.text.partition("\n")[0].removeprefix("# "))
    return f"mkdir -p {path.parent}\ncat >{path} <<END\n{step.text}END"


def prepare_laptop(world):
    """Lead the page's names to the lab, where nginx stands for the reader's application."""
    push_nginx(world.hosts, "1.28")
    world.replacements |= {
        "docker.io/library/postgres:17": f"{REGISTRY}/postgres:15",
        "registry.example.com/shop:1": f"{REGISTRY}/nginx:1.28",
        'port: "8000"': 'port: "80"',
        "shop.example.com": DOMAIN,
        "https://acme-v02.api.letsencrypt.org/directory": world.pebble.directory,
        " --ask-vault-pass": "",
    }
    world.point_domain(1, 2, 3)
    world.terminal.run("""
        echo vault >vault-password
        export ANSIBLE_VAULT_PASSWORD_FILE=$HOME/vault-password
        mkdir -p swarm/group_vars/all
        cd swarm""")
    variables = json.loads((world.terminal.home / "lab.json").read_text())
    del variables["swarm_acme_directory"]
    (world.terminal.home / "swarm/group_vars/all/lab.json").write_text(json.dumps(variables))


def query(world, sql):
    command = "PGPASSWORD=$POSTGRES_PASSWORD psql -h db -U postgres -At -c"
    swarmctl = ["swarmctl", "run", "-T", "db", "--", "sh", "-c", f'{command} "$0"', sql]
    return world.inspect(1, swarmctl).strip()


@pytest.mark.part("getting-started")
def test_roles_give_a_site_with_a_certificate_and_a_restorable_database(tmp_path):
    _demo_and_test, install, inventory, *_ = list_steps("README.md")
    *set_up, run, back_up, restore = list_steps("docs/roles.md")
    with create_world(tmp_path) as world:
        prepare_laptop(world)
        for step in (install, inventory, *set_up):
            world.run(build_command(step))
        assert "nginx on " in world.run(run.text)

        query(world, "CREATE TABLE orders AS SELECT 1 AS id")
        world.run(back_up.text)
        for repository in ("db", "_swarm"):
            assert list((tmp_path / "s3/backups" / repository / "snapshots").iterdir())
        assert query(world, "INSERT INTO orders VALUES (2)") == "INSERT 0 1"
        world.run(restore.text)
        assert query(world, "SELECT id FROM orders") == "1"
