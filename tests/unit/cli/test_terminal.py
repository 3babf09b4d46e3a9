import sys

import pytest

from swarm_agent import cli
from swarm_agent.cli import doctor, terminal
from swarm_agent.cli.client import Failed


def test_terminal_table_shows_user_text_literally(capsys, monkeypatch):
    monkeypatch.setattr(terminal, "is_terminal", lambda: True)
    terminal.print_table(("NAME", "N"), [("[red]:cat:\x1b", 1), ("日本", 2)], "{} {}")
    assert capsys.readouterr().out.splitlines() == ["NAME        N", "[red]:cat:  1", "日本        2"]


def test_piped_table_keeps_its_line_format(capsys):
    terminal.print_table(("NAME", "N"), [("{a}", 1)], "{} {:>3}")
    assert capsys.readouterr().out == "{a}   1\n"


def test_bar_shows_the_completed_share(capsys):
    terminal.LiveRows().draw([terminal.ProgressRow("web", bar=(1, 2), note="3 s")])
    assert capsys.readouterr().out == f"web  {'━' * 9}{' ' * 9}  3 s\n"


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("one two three four five six", ["one two three four", "  five six"]),
        ("  a long-hyphenated-word-that-fits-nowhere", ["  a long-hyphenated-word-that-fits-nowhere"]),
        (
            "run swarmctl stack restore --lost, or wait",
            ["run", "  swarmctl stack restore --lost,", "  or wait"],
        ),
        ("run docker rm '/it'\"'\"'s a, b' now.", ["run", "  docker rm '/it'\"'\"'s a, b' now."]),
        ("run `sudo sh -c 'ls a && ls b'` there", ["run", "  `sudo sh -c 'ls a && ls b'`", "  there"]),
        ("set 'swarm-agent.a=/b c'", ["set", "  'swarm-agent.a=/b c'"]),
        ("or else pass -c 'my own.yml'", ["or else pass", "  -c 'my own.yml'"]),
        ("docker ps and then wait for it", ["docker ps and then", "  wait for it"]),
        ("    | a log line stays as it is", ["    | a log line stays as it is"]),
        ("  size: 4G  # a setting to paste", ["  size: 4G  # a setting to paste"]),
        ("replace all these files? [y/N] ", ["replace all these", "  files? [y/N] "]),
    ],
)
def test_lines_break_between_words_but_not_in_commands(text, lines):
    assert terminal.break_lines(text, 20, "  ").split("\n") == lines


@pytest.mark.parametrize("is_terminal", [True, False])
def test_errors_and_findings_wrap_only_on_a_terminal(capsys, monkeypatch, is_terminal):
    text = "many words " * 9 + "end"

    def fail(*_):
        doctor._show({"Code": "A", "Node": "", "Severity": "note", "What": text, "Means": text, "Do": text})
        raise Failed(text)

    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr(cli, "call", fail)
    for stream in (sys.stdout, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: is_terminal)
    with pytest.raises(SystemExit):
        cli.main(["--socket", "/nowhere", "status"])
    for printed in capsys.readouterr():
        assert text in " ".join(printed.split())
        assert (max(map(len, printed.splitlines())) <= 40) == is_terminal


def test_table_on_a_narrow_terminal_keeps_names_whole(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(terminal, "is_terminal", lambda: True)
    headers = ("VOLUME", "NODE", "STATE", "SERVICES", "SIZE", "LAST BACKUP", "VERIFIED", "DETAILS")
    row = ("forge_dir.database", "server-1", "current", "forge_postgres, forge_web", "1.5 GiB", "-", "-", "")
    terminal.print_table(headers, [row])
    output = capsys.readouterr().out
    assert set(" ".join(row).split()) <= set(output.split())
    assert max(map(len, output.splitlines())) <= 80


@pytest.mark.parametrize("width", [20, 60, 80, 100])
def test_columns_that_do_not_fit_follow_their_row(monkeypatch, capsys, width):
    monkeypatch.setenv("COLUMNS", str(width))
    monkeypatch.setattr(terminal, "is_terminal", lambda: True)
    row = ("Radicale_dir.config.Files", "server-1.example.com", "2026-01-31T12:00:00", f"https://{'a' * 40}")
    terminal.print_table(("VOLUME", "NODE", "BACKUP", "URL"), [row])
    output = capsys.readouterr().out
    assert set(row) <= set(output.split())
    assert output.splitlines()[-1] == f"  url: {row[-1]}"


@pytest.mark.parametrize("is_terminal", [True, False])
def test_printed_text_cannot_control_a_terminal(capsys, monkeypatch, is_terminal):
    text, escaped = "a\x1b]0;title\x07\rb\x9b\tc\r\n", "a\\x1b]0;title\\x07\\rb\\x9b\tc\r\n"
    for stream in (sys.stdout, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: is_terminal)
    with terminal.guard_terminal():
        for stream in (sys.stdout, sys.stderr):
            print(text, end="", file=stream)
    assert set(capsys.readouterr()) == {escaped}


def test_own_drawing_is_not_escaped(capsys, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    with terminal.guard_terminal():
        terminal.draw(sys.stdout, "\r\x1b[K")
        terminal.print_table(("NAME",), [("web",)])
    assert capsys.readouterr().out == "\r\x1b[K\x1b[1mNAME\x1b[0m\nweb\n"
