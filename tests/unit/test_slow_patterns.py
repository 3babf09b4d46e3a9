"""Odd texts take their parsers linear time. With backtracking, each of these would exceed the timeout."""

import pytest

from swarm_agent.cli.terminal import break_lines
from swarm_agent.data.backups.methods.exclusions import PathExclusion, compile_test
from swarm_agent.data.backups.repository.stored_credentials import parse_variables
from swarm_agent.images.builds.context import compute_context_digest
from swarm_agent.images.builds.dockerfile import list_used_images

BLANKS = " " * 1_000_000


@pytest.mark.parametrize(
    ("start", "pattern"), [("a" * 60, "*a" * 22 + "*b"), ("a/" * 60, "**/a/" * 22 + "b")]
)
def test_dockerignore_with_many_stars_is_applied(tmp_path, start, pattern):
    (tmp_path / ".dockerignore").write_text(pattern)
    (tmp_path / start).mkdir(parents=True)
    before = compute_context_digest(tmp_path, None)
    (tmp_path / f"{start}b").touch()
    assert compute_context_digest(tmp_path, None) == before
    (tmp_path / f"{start}c").touch()
    assert compute_context_digest(tmp_path, None) != before


@pytest.mark.parametrize(
    ("start", "pattern"), [("a" * 60, "*a" * 22 + "*b"), ("a/" * 60, "/" + "**/a/" * 22 + "b")]
)
def test_backup_exclusion_with_many_stars_is_applied(start, pattern):
    is_excluded = compile_test([PathExclusion(pattern)])
    assert (is_excluded(f"{start}b"), is_excluded(f"{start}c")) == (True, False)


def test_dockerfile_with_many_empty_lines_is_read():
    assert list_used_images("FROM a" + "\n" * 500_000 + "RUN x\n", {}, "") == ("a",)


def test_variable_with_many_blanks_is_read():
    assert parse_variables(f"AWS_KEY=a{BLANKS}b # c".encode()) == {"AWS_KEY": f"a{BLANKS}b"}


def test_line_that_ends_with_many_blanks_stays_whole():
    assert break_lines(f"x{BLANKS}", 80) == f"x{BLANKS}"
