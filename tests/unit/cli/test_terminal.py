from swarm_agent.cli import terminal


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
