"""Keeps a host from getting the image of a service, for as long as one fault lasts."""

from __future__ import annotations

from tests.lib.data_judge.clients import INTERVAL_S
from tests.lib.data_judge.site import JudgedSite


class MissingImage:
    """``is_known``: the swarm has had the chance to notice it, because the host has tried to pull it."""

    def __init__(self, site: JudgedSite, service: str, host: str, *, is_known: bool) -> None:
        self.site, self.service, self.host, self.is_known = site, service, host, is_known
        site.releases[service] += is_known
        self._image, self._engine = site.name_image(service), site.cluster[host].engine
        site.note(f"{host} cannot pull {self._image}")
        del self._engine.registry[self._image]
        self._engine.images.pop(self._image, None)

    def await_release(self) -> None:
        """Wait until the new release runs, and the standbys have been asked to pull it."""
        site = self.site
        site.sleep(INTERVAL_S + 10)
        site.wait(lambda: not site.list_down(), 40)

    def repair(self) -> None:
        """A restart of the agent saves the wait for its next attempt, which may be minutes away."""
        host = self.site.cluster[self.host]
        self.site.note(f"{self.host} can pull {self._image} again")
        self._engine.registry[self._image] = self.site.layout.registry[self._image]
        if host.process is not None:
            self.site.sim.run(host.stop())
            self.site.act(host.start)
            self.site.sleep(10)
        if not self.site.locate(self.service):
            self.site.run(f"retry {self.service}")  # as the finding advises once the cause is fixed
