"""The dashboard shows a finding's section of the manual."""

import re
from html import unescape

from swarm_agent.cli.dashboard import KNOWN, PAGES
from swarm_agent.diagnostics.dashboard.layout import build_manual_url
from tests.unit.core.api.backend_double import play
from tests.unit.diagnostics.dashboard.test_dashboard import raw


def test_section_and_its_links_are_pages_that_the_proxy_forwards(tmp_path):
    async def story(home):
        status, _, page = await raw(home, build_manual_url("NO_LEADER"))
        assert (status, "does not have a leader" in page, "<table>" in page) == (200, True, True)
        links = [unescape(one) for one in re.findall(rf'href="({PAGES}/\?help=[^"]+)"', page)]
        assert links
        for link in links:
            assert KNOWN.fullmatch(link)
            assert (await raw(home, link))[0] == 200
        status, _, page = await raw(home, build_manual_url("<b>../README.md"))
        assert (status, "<b>" in page) == (404, False)

    play(tmp_path, story)
