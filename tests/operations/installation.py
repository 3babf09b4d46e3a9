"""Installs the swarm and the application, in stages that an interrupted run does not repeat."""

from devtools import released
from devtools.hosts.hosts import ROOT
from devtools.hosts.images import notes
from tests.getting_started.world import DOMAIN
from tests.operations.on_data import KEYS
from tests.operations.on_hosts import PLAYBOOK, resolve_commit, switch_checkout
from tests.operations.on_services import DEPLOY, issue_key
from tests.operations.probes import POSTGRES_IMAGE

SECRETS = ("s3.env", "volumes.password", "state.password", "token")
# The release's own example builds only with buildx. That release needs the two added settings.
COPY_EXAMPLE = (
    f"cp -r '{ROOT}'/examples/notes/. '{ROOT}'/tests/operations/compose.override.yaml .; "
    "sed -i -e '/replicas: 3/a \\      update_config: {order: start-first}' "
    "-e '/interval: 5s/a \\      start_period: 2m' compose.yaml"
)


def _prepare_laptop(user):
    lab, state = user.lab, user.state
    lab.laptop.install_tools()
    (lab.laptop.home / "postgres.tar").write_bytes(notes.build()[0].archive(POSTGRES_IMAGE))
    user.ask("unset DOCKER_HOST; docker load -i ~/postgres.tar")  # for the checks of backups
    switch_checkout(user, resolve_commit(state.commit) if state.model.is_upgraded else released.LATEST)
    user.type(COPY_EXAMPLE)
    user.type(f"printf 'DOMAIN={DOMAIN}\\nDB_PASSWORD=%s\\n' $(openssl rand -hex 16) >.env")
    user.type(f"{KEYS} YOUR_SECRET >s3.env; echo '{state.expected.token}' >token")
    user.type("openssl rand -hex 32 >volumes.password; openssl rand -hex 32 >state.password")
    user.type(lab.format_inventory_command())
    lab.write_variables()


def _install_hosts(user):
    user.type(f"{PLAYBOOK}.site")


def _store_secrets(user):
    existing = user.ask("docker secret ls --format '{{.Name}}'").split()
    for name in SECRETS:
        if name not in existing:
            user.type(f"docker secret create {name} {name}")


def _deploy(user):
    user.type(DEPLOY)
    user.state.has_deployed_project = True


def _back_up(user):
    user.type("swarmctl volume backup notes_data")


STAGES = (_prepare_laptop, _install_hosts, _store_secrets, _deploy, issue_key, _back_up)


def has_swarm(state):
    return _install_hosts in STAGES[: state.set_up]


def install(user):
    for stage in STAGES[user.state.set_up :]:
        stage(user)
        user.state.set_up += 1
        user.lab.save()
