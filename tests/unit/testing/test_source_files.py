import subprocess
from pathlib import Path

import pytest

from devtools import docs_site
from devtools.source_files import list_files


@pytest.fixture
def archive(tmp_path):
    """A source archive that was unpacked inside another repository."""
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("*\n")
    root = tmp_path / "my project"
    for name in ("README.md", "shop/a b.yml", "shop/.env", ".cache/key"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()
    (root / ".gitignore").write_text(".cache/\n")
    (root / "link").symlink_to("shop")
    return root


def test_archive_is_listed_without_ignored_files(archive):
    assert set(list_files(archive)) == {".gitignore", "README.md", "link", "shop/.env", "shop/a b.yml"}
    assert list_files(archive, "*.yml", untracked=False) == ["shop/a b.yml"]
    assert not (archive / ".git").exists()


def test_site_of_an_archive_has_no_hidden_files(archive):
    assert docs_site.list_tracked(archive) == {Path("README.md"), Path("shop/a b.yml")}


def test_checkout_distinguishes_untracked_files(archive):
    subprocess.run("git init -q && git add README.md", shell=True, cwd=archive, check=True)
    assert list_files(archive, untracked=False) == ["README.md"]
    assert "shop/.env" in list_files(archive)
