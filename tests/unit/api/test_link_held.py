"""What the links of one question may put into the store."""

from __future__ import annotations

from node.features.links.held import KEPT_S, Held, held_bytes_max
from tests.transcripts import transcribed


def test_a_question_has_room_again_when_its_files_are_let_go() -> None:
    held = Held()
    assert [held.take("a", held_bytes_max // 2, now) for now in (0, 10)] == ["", ""]
    assert held.take("a", 1, 20) == transcribed("256.0 MiB", "held_bytes_max")
    assert held.take("b", held_bytes_max, 20) == ""
    assert held.take("a", held_bytes_max // 2, KEPT_S) == ""
    assert held.take("a", 1, KEPT_S)
