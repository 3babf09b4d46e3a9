import pytest

from devtools.daemon_reference import GENERATED
from devtools.word_budgets import count_words, list_problems


def test_only_hand_written_pages_are_counted(tmp_path):
    (tmp_path / "pages").mkdir()
    (tmp_path / "pages/guide.md").write_text("# Guide\n\nTwo  words.\n")
    (tmp_path / "pages/codes.md").write_text(f"# Codes\n\n{GENERATED}")
    (tmp_path / "link.md").symlink_to("pages/guide.md")
    assert count_words(tmp_path) == {"pages/guide.md": 4}


@pytest.mark.parametrize(
    ("budgets", "failing"),
    [({"a.md": 10}, []), ({"a.md": 9}, ["a.md"]), ({}, ["a.md"]), ({"a.md": 10, "gone.md": 5}, ["gone.md"])],
)
def test_each_page_needs_a_budget_that_it_meets(budgets, failing):
    assert [problem.split()[0] for problem in list_problems({"a.md": 10}, budgets)] == failing
