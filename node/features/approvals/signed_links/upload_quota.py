"""Limits the files that the signed links of one approval upload through this node."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import Final

from node.features.approvals.signed_links.value_html import size_text

UPLOAD_TTL_S: Final = 3600.0
"""The time for which an uploaded file is stored if its response is not accepted."""
held_bytes_max: Final = 256 * 1024 * 1024
held_files_max: Final = 100
"""The maximum number of files for one approval within UPLOAD_TTL_S."""


class LinkUploadQuota:
    """Tracks the time and size of each upload by approval, least recently used approval first."""

    def __init__(self) -> None:
        self._files: OrderedDict[Hashable, list[tuple[float, int]]] = OrderedDict()

    def reserve(self, approval: Hashable, size: int, now: float) -> str:
        """Count a file against the quota and return "", or return an error message if it does not fit."""
        while self._files and next(iter(self._files.values()))[-1][0] <= now - UPLOAD_TTL_S:
            self._files.popitem(last=False)
        files = [each for each in self._files.get(approval, ()) if each[0] > now - UPLOAD_TTL_S]
        if len(files) >= held_files_max:
            return _quota_message(f"{held_files_max} files", "held_files_max", "send it later")
        if size + sum(each for _, each in files) > held_bytes_max:
            return _quota_message(
                size_text(held_bytes_max), "held_bytes_max", "send a smaller file, or send this one later"
            )
        self._files[approval] = [*files, (now, size)]
        self._files.move_to_end(approval)
        return ""


def _quota_message(maximum: str, limit: str, advice: str) -> str:
    return f"was not accepted: this link accepts up to {maximum} per hour (limit: {limit}); {advice}"
