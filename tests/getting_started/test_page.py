import re

from devtools.hosts.controller import extract_commands
from devtools.hosts.hosts import ROOT

PAGE = (ROOT / "docs/getting-started.md").read_text()


def test_readme_shows_only_commands_that_the_page_tests():
    readme = (ROOT / "README.md").read_text()
    _demo, _test, install, deploy = re.findall(r"```sh\n.*?```", readme, re.DOTALL)
    assert deploy in PAGE
    assert install in PAGE


def test_blocks_have_no_comments_which_zsh_would_pass_as_arguments():
    blocks = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
    blocks += extract_commands(ROOT / "docs/servers.md", "Replace a dead server")
    assert [block for block in blocks if " # " in block] == []
