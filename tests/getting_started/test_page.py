import subprocess

import pytest

from devtools.hosts.controller import extract_commands
from tests.lib.manual import ROOT, list_steps


def test_blocks_have_no_comments_which_zsh_would_pass_as_arguments():
    pages = ("README.md", "docs/roles.md", "docs/quick-start.md", "docs/getting-started.md")
    steps = [step for page in pages for step in list_steps(page)]
    blocks = [step.text for step in steps if step.language == "sh"]
    blocks += extract_commands(ROOT / "docs/hosts.md", "Replace a dead host")
    assert [block for block in blocks if " # " in block] == []


@pytest.mark.parametrize("variables", ["", " ansible_user=root", "\tansible_user=root"])
def test_replacing_a_dead_host_deletes_it_from_the_inventory(tmp_path, variables):
    written = next(step.text for step in list_steps("README.md") if step.language == "ini")
    inventory = tmp_path / "hosts.ini"
    inventory.write_text(written.replace(".example.com", f".example.com{variables}"))
    stubs = "shopt -s expand_aliases\nalias ansible-playbook=true swarmctl=true\n"
    blocks = extract_commands(ROOT / "docs/hosts.md", "Replace a dead host")
    subprocess.run(["bash", "-ec", stubs + "".join(blocks)], cwd=tmp_path, check=True, timeout=30)
    hosts = [word for word in inventory.read_text().split() if word.startswith("server-")]
    assert hosts == [f"server-{number}.example.com" for number in (2, 3, 4)]
