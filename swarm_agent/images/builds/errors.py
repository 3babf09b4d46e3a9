"""The errors of building and uploading."""

from __future__ import annotations


class ImageError(Exception):
    """The message is for the user."""


class BuildFailed(ImageError):
    """``docker build`` failed, and its output has the reason."""


class LayerMissing(ImageError):
    """The swarm needs a layer that was not read from the engine."""


class ImageRequestFailed(ImageError):
    """``status``: the HTTP status, or 0 if there was no response."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class ImageIncomplete(ImageRequestFailed):
    """An image cannot be named yet. ``missing``: the offset at which each blob's upload continues."""

    def __init__(self, message: str, missing: dict[str, int]) -> None:
        super().__init__(message, 409)
        self.missing = missing
