"""Messages that name a command or option that can lose data are reviewed before they are released."""

import ast
import re
import tomllib
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).parents[2]
COLLECTION = ROOT / "collections/ansible_collections/swarm/cluster"
LOSSY = re.compile(
    r"--(?:force-new-cluster|force|partial|prune|allow-empty|accept-size|accept-loss|new-repository)(?![\w-])"
    r"|\b(?:volume (?:use|rm|restore|prune|failover)|stack (?:rm|restore)|node rm|service rm|swarm leave)\b"
    r"|\b(?:force|replace|partial|prune|cluster_force|cluster_skip_missing)(?:=|: )true\b"
    r"|\b(?:reset\.yml|cluster\.reset)"
    r"|\bsubvolume delete|\bblkdiscard|\brm -r?f|\bsystem prune|affinity: prefer"
    r"|\{(?:FORCE|PRUNE)\}|\b(?:DropService|SetOption(?=\(.(?:accept_loss|allow_empty|replace_files)))\b"
)


def list_messages(path):
    """Return a file's lines without comments. Of Python, return remedies and strings of several words."""
    text = path.read_text()
    if path.suffix != ".py":
        return [line for line in text.splitlines() if not line.lstrip().startswith("#")]
    nodes = list(ast.walk(ast.parse(text))) if LOSSY.search(text) else []
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    strings = (node.value for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    fields = (node.value for node in nodes if isinstance(node, ast.FormattedValue))
    calls = (ast.unparse(node) for node in nodes if isinstance(node, ast.Call) and _is_remedy(node.func))
    remedies = [*(f"{{{one.id}}}" for one in fields if isinstance(one, ast.Name)), *calls]
    return [one for one in strings if isinstance(one, str) and " " in one] + remedies


def _is_remedy(function):
    return isinstance(function, ast.Name) and function.id in ("SetOption", "DropService")


def count_advice():
    folders = {ROOT / "swarm_agent": ROOT} | {
        COLLECTION / name: COLLECTION for name in ("plugins", "playbooks", "roles")
    }
    found = {}
    for folder, base in folders.items():
        for path in sorted(folder.rglob("*")):
            if path.suffix in (".py", ".yml", ".html") and not path.is_symlink():
                found[str(path.relative_to(base))] = Counter(LOSSY.findall("\n".join(list_messages(path))))
    return {name: counts for name, counts in found.items() if counts}


def test_new_advice_that_can_lose_data_is_reviewed():
    reviewed = tomllib.loads(Path(__file__).with_name("reviewed_advice.toml").read_text())
    found = count_advice()
    new = {name: dict(counts) for name, counts in found.items() if counts - Counter(reviewed.get(name, {}))}
    assert not new, "follow this advice where it is printed, and then record it in reviewed_advice.toml"
    assert "{FORCE}" in found["swarm_agent/data/engine/planning.py"]
