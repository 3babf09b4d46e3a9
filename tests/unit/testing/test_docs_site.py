from pathlib import Path

import pytest

from devtools import docs_site


def collect(root, files, untracked=()):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    tracked = {Path(name) for name in files if name not in untracked}
    return {str(path): content.decode() for path, content in docs_site.collect_files(root, tracked)}


def test_linked_files_are_collected_once(tmp_path):
    files = {"README.md": "[a](A.md)", "A.md": "[b](b.yml) [up](README.md#top)", "b.yml": "b", "c.md": "c"}
    assert collect(tmp_path, files).keys() == {"README.md", "A.md", "b.yml"}


def test_linked_directory_becomes_a_page_of_its_tracked_files(tmp_path):
    files = {"README.md": "[a](shop)", "shop/stack.yml": "services:\n", "shop/.env": "PASSWORD=x\n"}
    site = collect(tmp_path, files, untracked=["shop/.env"])
    assert site["README.md"] == "[a](shop/README.md)"
    assert "services:" in site["shop/README.md"]
    assert "PASSWORD" not in site["shop/README.md"]


def test_link_to_untracked_file_is_rejected(tmp_path):
    with pytest.raises(FileNotFoundError, match=r"README\.md links to key\.pem"):
        collect(tmp_path, {"README.md": "[a](key.pem)", "key.pem": "x"}, untracked=["key.pem"])


def test_nested_lists_are_indented_but_code_is_not():
    code = "\n```yaml\n- a:\n  - b\n```\n"
    assert (
        docs_site.indent_nested_lists(f"- a\n  - b\n    c\n- d\n{code}")
        == f"- a\n    - b\n      c\n- d\n{code}"
    )


def test_navigation_has_every_page_of_the_manual():
    root = docs_site.ROOT
    readme = (root / "README.md").read_text()
    _overview, *sections = docs_site.build_navigation(readme, set())
    listed = {path for one in sections for pages in one.values() for page in pages for path in page.values()}
    pages = {
        str(page.relative_to(root)) for page in (*root.glob("docs/*.md"), *root.glob("docs/reference/*.md"))
    }
    assert not pages - listed, "add a row to a table of the README"
