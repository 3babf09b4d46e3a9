"""The ways in which users obtain the project, applied to the working tree."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from devtools.source_files import list_files

ROOT = Path(__file__).resolve().parents[2]
COLLECTION = "collections/ansible_collections/swarm/cluster"
INSTALL_COMMANDS = {
    "git": 'ansible-galaxy collection install "git+$REPO"',
    "requirements": """
        echo "collections: [{name: '$REPO', type: git, version: main}]" >requirements.yml
        ansible-galaxy collection install -r requirements.yml""",
    "tarball": """
        git clone "$REPO" clone
        (cd clone && ansible-galaxy collection build --output-path ..)
        rm -rf clone
        ansible-galaxy collection install swarm-cluster-*.tar.gz""",
    "build-script": f"""
        git clone "$REPO" clone
        python clone/{COLLECTION}/tools/build.py .
        rm -rf clone
        ansible-galaxy collection install swarm-cluster-*.tar.gz""",
}


def snapshot_repository(directory):
    """Commit the working tree, including uncommitted changes, to a new repository in ``directory``."""
    for name in list_files(ROOT):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, directory / name, follow_symlinks=False)
    script = "git init -qb main; git add -A; git -c user.name=test -c user.email=test@invalid commit -qm test"
    subprocess.run(["sh", "-ec", script], cwd=directory, env={"PATH": os.environ["PATH"]}, check=True)
    return directory


class UserShell:
    """A shell in an empty home directory, with one virtual environment and no Ansible configuration."""

    def __init__(self, home, venv, repository):
        self.home = home
        hidden = ("ANSIBLE_", "XDG_", "GIT_", "PIPX_", "DOCKER_", "SSH_", "PYTHONPATH", "VIRTUAL_ENV")
        self.environment = {
            **{key: value for key, value in os.environ.items() if not key.startswith(hidden)},
            "HOME": str(home),
            "ANSIBLE_REMOTE_TMP": f"{home}/.ansible/tmp",  # the default ignores HOME
            "PATH": f"{venv}/bin:{os.defpath}",
            "REPO": repository.as_uri().replace("file://", "file://localhost"),
            "LC_ALL": "C.UTF-8",
        }

    def run(self, script, *, code=0, timeout=600):
        result = subprocess.run(
            ["sh", "-ec", script],
            cwd=self.home,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
            check=False,
        )
        assert result.returncode == code, result.stdout
        return result.stdout

    def write_json(self, name, value):
        (self.home / name).write_text(json.dumps(value))
