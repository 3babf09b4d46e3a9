"""A followed log has every line once, wherever its connection is lost."""

from datetime import UTC, datetime

import pytest

from swarm_agent.cli.links.log_cursor import LAG_S, LogCursor

START = 1_800_000_000


def build_line(source, seconds, text=""):
    return (
        source,
        f"{datetime.fromtimestamp(START + seconds, UTC):%Y-%m-%dT%H:%M:%S}.000000000Z",
        seconds,
        text,
    )


def read(cursor, lines):
    """Deliver what the agent would for the cursor's query. A line arrives when it is written."""
    since = float(cursor.options.get("since", 0)) - START
    return [one for one in lines if one[2] >= since and cursor.accept(one[0], one[1], max(0, one[2]))]


BACKLOG = [build_line("a", -9000), build_line("a", -5, "x"), build_line("a", -5, "y"), build_line("b", -7000)]
LIVE = [
    build_line(*one) for one in (("a", 1), ("b", 200), ("a", 190), ("c", 170), ("b", 400), ("b", 400, "z"))
]


@pytest.mark.parametrize("first", range(len(BACKLOG + LIVE)))
def test_each_line_is_shown_once_after_two_losses(first):
    lines = BACKLOG + LIVE
    for second in range(len(lines)):
        cursor, shown = LogCursor({"tail": "all"}, 0), []
        for end in (first, second, None):
            shown += read(cursor, lines[:end])
            cursor.resume()
        assert shown == lines


def test_lines_that_the_tail_left_out_stay_out():
    cursor = LogCursor({"tail": "1"}, START)
    shown = read(cursor, [BACKLOG[3]])
    cursor.resume()
    assert cursor.options["tail"] == "all"
    assert shown + read(cursor, BACKLOG + LIVE) == [BACKLOG[3], *LIVE]


def test_long_log_is_not_requested_again_from_its_start():
    cursor = LogCursor({"tail": "all"}, 0)
    read(cursor, BACKLOG + LIVE)
    cursor.resume()
    assert float(cursor.options["since"]) == START + 400 - LAG_S
