"""What the links of one question may put into the store."""

from __future__ import annotations

from node.features.approvals.signed_links.upload_quota import UPLOAD_TTL_S, LinkUploadQuota, held_bytes_max
from tests.transcripts import transcribed


def test_a_question_has_room_again_when_its_files_are_let_go() -> None:
    held = LinkUploadQuota()
    assert [held.reserve("a", held_bytes_max // 2, now) for now in (0, 10)] == ["", ""]
    assert held.reserve("a", 1, 20) == transcribed("256.0 MiB", "held_bytes_max")
    assert held.reserve("b", held_bytes_max, 20) == ""
    assert held.reserve("a", held_bytes_max // 2, UPLOAD_TTL_S) == ""
    assert held.reserve("a", 1, UPLOAD_TTL_S)
