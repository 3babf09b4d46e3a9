"""Lists the project's files, in a git checkout or in an unpacked source archive."""

import subprocess
import tempfile
from pathlib import Path


def is_checkout(root: Path) -> bool:
    return (root / ".git").exists()


def list_files(root: Path, *patterns: str, untracked: bool = True) -> list[str]:
    """Return the files and links below ``root`` that git does not ignore, as relative paths.

    An archive has no index, so all its files count as tracked. An empty repository applies ``.gitignore``.
    """
    git = ["git", "-C", str(root), "-c", f"safe.directory={root}"]
    with tempfile.TemporaryDirectory() as empty:
        if not is_checkout(root):
            git.append(f"--git-dir={empty}")
            subprocess.run([*git, "init", "--quiet", "--bare"], check=True, timeout=60)
            git.append("--work-tree=.")
        others = ["--others", "--exclude-standard"] if untracked or not is_checkout(root) else []
        command = [*git, "ls-files", "-z", "--cached", *others, "--", *patterns]
        names = subprocess.check_output(command, text=True, timeout=60).split("\0")
    return [name for name in names if (root / name).is_file() or (root / name).is_symlink()]
