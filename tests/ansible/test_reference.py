"""The pages in docs/reference say what the programs check."""

from __future__ import annotations

import pytest
import yaml

from devtools import reference


@pytest.mark.parametrize("page", sorted(reference.PAGES_BY_NAME))
def test_pages_are_as_the_code(page: str) -> None:
    written = (reference.PAGES / page).read_text()
    assert written == reference.PAGES_BY_NAME[page](), "run: python -m devtools.reference"


def test_options_of_fragments_and_within_options_are_listed() -> None:
    found = reference.documentation(reference.COLLECTION / "plugins/modules/swarm_service.py")
    assert {"name", "socket", "publish"} <= found["options"].keys()
    rows = list(reference.rows(found["options"]))
    assert any(row.startswith("| `publish.published_port` |") for row in rows)


def test_each_module_has_an_example_that_calls_it() -> None:
    for path in reference.list_modules():
        assert f"swarm.cluster.{path.stem}:" in reference.read_examples(path)


def test_module_page_omits_internals_and_lists_connection_options_once() -> None:
    page = reference.modules()
    sections = dict(section.split("\n", 1) for section in page.split("\n## ")[1:])
    assert "swarm_unit" not in sections
    assert "| `prepared` |" not in sections["swarm_stack"]
    assert "| `prune` |" in sections["swarm_stack"]
    assert page.count("| `context` |") == 1
    assert "#connection-options" in sections["swarm_stack"]
    assert "#connection-options" not in sections["swarm_test_hosts"]


@pytest.mark.parametrize("name", ["swarm_service", "swarm_stack"])
def test_see_also_names_existing_modules(name: str) -> None:
    paths = {f"swarm.cluster.{path.stem}": path for path in reference.list_modules()}
    entries = reference.documentation(paths[f"swarm.cluster.{name}"])["seealso"]
    assert {entry["module"] for entry in entries} <= paths.keys()


def test_markup() -> None:
    text = ["Set O(name) to V(x|y), see M(a.b.c) and U(https://example.org).", "B(Now)."]
    assert reference.markdown(text) == "Set `name` to `x\\|y`, see `a.b.c` and https://example.org. *Now*."
    assert list(
        reference.rows(yaml.safe_load("a: {type: list, elements: str, default: [x], description: A.}"))
    ) == ["| `a` | list of str | `[x]` | A. |"]
