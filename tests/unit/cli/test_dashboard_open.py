"""Where `swarmctl dashboard --open` puts the page that leads the browser to the link."""

import tempfile
import webbrowser
from pathlib import Path

import pytest

from swarm_agent.cli.dashboard import opened


@pytest.mark.parametrize("snap", ["firefox", "chromium", "lxd"])
def test_page_is_private_and_readable_by_a_snap_browser(snap, tmp_path, monkeypatch):
    (tmp_path / "snap" / snap).mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    urls = []
    monkeypatch.setattr(webbrowser, "open", urls.append)
    with opened("http://a.localhost/login/token"):
        page = Path(urls[0].removeprefix("file://"))
        assert "/login/token" in page.read_text()
        assert page.parent.parent == (Path(tempfile.gettempdir()) if snap == "lxd" else tmp_path)
        assert not page.parent.name.startswith(".")
        assert page.parent.stat().st_mode & 0o077 == 0
    assert not page.parent.exists()
