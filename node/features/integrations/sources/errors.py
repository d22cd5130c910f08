"""The errors that collecting wheels can raise. Their text may contain the output of uv."""

from __future__ import annotations

from node.errors import RequestInvalid


class WheelsUnavailable(RequestInvalid):
    """The wheels cannot be collected. The message is `reason`, followed by advice that names options of the CLI."""

    def __init__(self, reason: str, advice: str = "") -> None:
        super().__init__(reason + advice, code="package_invalid")
        self.reason = reason


class WheelResolutionError(WheelsUnavailable):
    """No compatible wheels exist for a platform."""


class SourceUnusable(WheelsUnavailable):
    """An argument or setting is invalid, such as the package's name or the URL of the index."""
