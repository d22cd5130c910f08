"""Tests the upload quota that the signed links of one approval share."""

from __future__ import annotations

from node.features.approvals.signed_links.upload_quota import UPLOAD_TTL_S, LinkUploadQuota, held_bytes_max
from tests.transcripts import transcribed


def test_the_upload_quota_of_an_approval_is_freed_when_its_files_expire() -> None:
    held = LinkUploadQuota()
    assert [held.reserve("a", held_bytes_max // 2, now) for now in (0, 10)] == ["", ""]
    assert held.reserve("a", 1, 20) == transcribed("256.0 MiB", "held_bytes_max")
    assert held.reserve("b", held_bytes_max, 20) == ""
    assert held.reserve("a", held_bytes_max // 2, UPLOAD_TTL_S) == ""
    assert held.reserve("a", 1, UPLOAD_TTL_S)
