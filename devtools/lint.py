"""Every linter, side by side, each with its time; a linter that fails shows what it said.

usage: lint.py [NAME..]     (all of them if none is named; .pre-commit-config.yaml names one at a time)
"""

from __future__ import annotations

import concurrent.futures
import os
import shutil
import subprocess
import sys
import time
import tomllib
from pathlib import Path

if not __package__:  # started by its path
    sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from devtools.source_files import list_files

ROOT = Path(__file__).resolve().parents[1]
COLLECTION = "collections/ansible_collections/swarm/cluster"
# ansible-lint has no rule for these files, but spends much of its time on them.
_NOT_ANSIBLE = ["--exclude", "swarm_agent/**/*.py", "devtools/**/*.py", "tests/**/*.py"]


def _shell_scripts() -> list[str]:
    found = []
    for name in list_files(ROOT):
        path = ROOT / name
        if path.is_file() and not path.is_symlink():
            with path.open("rb") as file:
                first = file.readline(64)
            if name.endswith(".sh") or (first.startswith(b"#!") and first.rstrip().endswith(b"sh")):
                found.append(name)
    return found


def _typed_collection_files() -> list[str]:
    exempt = tomllib.loads((ROOT / ".lint-exemptions.toml").read_text())["extend-exclude"]
    files = [path for name in ("plugins", "tools") for path in (ROOT / COLLECTION / name).rglob("*.py")]
    return sorted({str(path.relative_to(ROOT)) for path in files if not path.is_symlink()} - set(exempt))


def commands() -> dict[str, list[str]]:
    return {
        # The slowest first: the others run beside it.
        "ansible-lint": [
            "ansible-lint",
            "--offline",
            f"--project-dir={ROOT}",  # otherwise found by .git
            "--profile=production",
            "--strict",
            "--skip-list=sanity[cannot-ignore]",  # two sanity tests cannot run a JSONARGS module
            "-q",
            *_NOT_ANSIBLE,
            "tests/bench/peer_play.yml",  # excluded too: only the benchmark downloads its collection
        ],
        "mypy": ["mypy", "swarm_agent", "devtools", "setup.py", *_typed_collection_files()],
        "ruff check": ["ruff", "check", "."],
        "ruff format": ["ruff", "format", "--check", "."],
        "import contracts": ["lint-imports", "--no-cache"],
        "source rules": [sys.executable, "devtools/source_rules.py"],
        "links": [sys.executable, "devtools/links.py"],
        "word budgets": [sys.executable, "devtools/word_budgets.py"],
        "yamllint": ["yamllint", "--strict", "."],
        "shellcheck": ["shellcheck", *_shell_scripts()],
    }


def _run(name: str, argv: list[str]) -> tuple[str, int, str, float]:
    start = time.monotonic()
    environment = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",  # also where no environment is activated
        "ANSIBLE_CONFIG": str(ROOT / "ansible.cfg"),
        "NO_COLOR": "1",
    }
    done = subprocess.run(
        argv,
        cwd=ROOT,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    return name, done.returncode, done.stdout.decode(errors="replace"), time.monotonic() - start


def main(names: list[str]) -> int:
    known = commands()
    unknown = [name for name in names if name not in known]
    if unknown:
        print(f"no linter is called {', '.join(unknown)}: there are {', '.join(known)}", file=sys.stderr)
        return 64
    chosen = {name: argv for name, argv in known.items() if not names or name in names}
    failed = []
    if "shellcheck" in chosen and not shutil.which("shellcheck"):  # the only one that needs root to install
        del chosen["shellcheck"]
        print("shellcheck: skipped, it is not installed")
        if os.environ.get("CI", "").lower() in ("true", "1"):
            failed.append("shellcheck")
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        waiting = [pool.submit(_run, name, argv) for name, argv in chosen.items()]
        for future in concurrent.futures.as_completed(waiting):
            name, code, said, took = future.result()
            if code != 0:
                failed.append(name)
                print(said, end="")
            print(f"{name}: {'ok' if code == 0 else f'FAILED ({code})'} in {took:.1f} s", flush=True)
    if failed:
        print(f"lint failed: {', '.join(sorted(failed))}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
