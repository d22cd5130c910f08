"""`PackedRows` stores its rows encoded, and behaves like any other table."""

import msgspec
import pytest

from node.coordinator.state.tables import PackedRows, Rows, Table


class Note(msgspec.Struct, array_like=True, frozen=True):
    text: str
    pages: tuple[int, ...] = ()


class Notes(PackedRows[tuple[str, str], Note]):
    __slots__ = ()

    decoder = msgspec.msgpack.Decoder(Note)


A, B = ("acme", "a"), ("acme", "b")
ROWS = {A: Note("first", (1, 2)), B: Note("second")}


@pytest.fixture
def notes() -> Notes:
    rows = Notes()
    rows.load(ROWS.items())
    return rows


def test_every_accessor_returns_decoded_rows(notes: Notes) -> None:
    assert notes[A] == notes.get(A) == ROWS[A]
    assert list(notes) == list(notes.keys()) == [A, B]
    assert list(notes.values()) == list(ROWS.values())
    assert list(notes.items()) == list(ROWS.items())
    assert dict(notes) == {**notes} == ROWS
    assert notes.get(("acme", "c")) is None
    with pytest.raises(KeyError):
        notes[("acme", "c")]


def test_writes_and_deletes_are_tracked_for_the_store(notes: Notes) -> None:
    notes[A] = Note("third")
    assert notes[A] == Note("third")
    assert notes.drop(B) == ROWS[B]
    assert notes.drop(B) is None
    assert (len(notes), list(notes.changed)) == (1, [A, B])


def test_written_and_loaded_rows_are_equal(notes: Notes) -> None:
    written = Notes()
    for key, row in ROWS.items():
        written[key] = row
    assert written == notes


def test_sqlite_has_the_same_rows_of_both_kinds() -> None:
    plain = Table("notes", "tenant TEXT, name TEXT, row BLOB", Rows[tuple[str, str], Note], home="tenant")
    packed = Table("notes", "tenant TEXT, name TEXT, row BLOB", Notes, home="tenant")
    taken = []
    for table in (plain, packed):
        state = type("State", (), {"more": {"notes": table.rows()}})()
        for key, row in ROWS.items():
            table.of(state)[key] = row
        taken.append(table.take(state))
        table.load(state, taken[0][0])
        assert dict(table.of(state)) == ROWS
    assert taken[0] == taken[1]
