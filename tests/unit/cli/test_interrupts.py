import pytest

from swarm_agent import cli


def test_second_interrupt_during_the_clean_up_prints_no_traceback(monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(cli, "choose_swarm", interrupt)
    monkeypatch.setattr(cli, "close_links", interrupt)
    with pytest.raises((SystemExit, KeyboardInterrupt)) as ended:
        cli.main(["status"])
    assert (ended.type, ended.value.args) == (SystemExit, (130,))
