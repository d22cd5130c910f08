"""CSV tables are read back unchanged, regardless of their contents and of block boundaries."""

from __future__ import annotations

import csv
import io
from typing import Any
from unittest.mock import patch

from hypothesis import example, given, settings
from hypothesis import strategies as st

from node.language.v2.formats import columns, csv_reading, csv_writing
from node.language.v2.formats.csv_reading import read_csv
from node.language.v2.formats.csv_writing import write_table
from node.language.v2.formats.tables import TableOptions
from tests.seeds import examples

CELLS = st.text(st.sampled_from('ab01 ,;\t|"\n\r=-.é'), max_size=6) | st.text(max_size=6).filter(
    lambda text: "\0" not in text
)
ROWS = st.lists(st.lists(CELLS, min_size=3, max_size=3).filter(any), max_size=12)
NAMES = ["first", "second", "third"]
TEXTS = TableOptions(header=1, types={"*": "text"})


@settings(max_examples=examples(150), deadline=None)
@given(
    rows=ROWS,
    delimiter=st.sampled_from(csv_reading.DELIMITERS),
    line_end=st.sampled_from(["\n", "\r\n"]),
    block=st.sampled_from([1, 7, 40, 1 << 14]),
)
@example([["x\n", ' "', "a"], ["b", "", "c"]], ",", "\n", 1)
def test_output_of_pythons_csv_writer_is_read_back_unchanged(
    rows: list[list[str]], delimiter: str, line_end: str, block: int
) -> None:
    file = io.StringIO(newline="")
    csv.writer(file, delimiter=delimiter, lineterminator=line_end, quoting=csv.QUOTE_ALL).writerows(
        [NAMES, *rows]
    )
    with patch.object(csv_reading, "_BLOCK_CHARS", block):
        found = read_csv(file.getvalue(), TEXTS, delimiter=delimiter)
    assert found == [dict(zip(NAMES, row, strict=True)) for row in rows]


@settings(max_examples=examples(150), deadline=None)
@given(ROWS, st.sampled_from(csv_reading.DELIMITERS), st.sampled_from([1, 40, 1 << 14]))
def test_output_of_write_table_is_read_back_unchanged(
    rows: list[list[str]], delimiter: str, block: int
) -> None:
    table = [dict(zip(NAMES, row, strict=True)) for row in rows]
    text = write_table(table, NAMES, delimiter=delimiter, header=True, guard_formulas=False)
    with patch.object(csv_reading, "_BLOCK_CHARS", block):
        assert read_csv(text, TEXTS, delimiter=delimiter) == table


@settings(max_examples=examples(500), deadline=None)
@given(st.text('ab1,"\n ', min_size=1, max_size=20), st.sampled_from(["", "\r"]))
@example('"a""b",""\n"",1\n\n"x\ny",2\n', "\r")
def test_the_fast_line_splitter_matches_the_csv_reader(text: str, before_line_end: str) -> None:
    text = text.replace("\n", f"{before_line_end}\n")
    block = csv_reading._plain_block(text, ",")
    if block is None:
        return
    rows = list(csv_reading._CsvRows(text, 0, ",")._quoted(text))
    rows = [row for row in rows if row]
    assert [row for row in block.rows() if row] == rows
    found = block.columns(2)
    if found is not None:
        assert list(map(list, zip(*found, strict=True))) == rows
    elif {*map(len, block.rows())} == {2}:
        assert not all(map(any, rows))


VALUES = (
    CELLS
    | st.floats()
    | st.sampled_from(
        [1e15, 1e16, 1e21, 1e-6, 1e-7, -0.0, 0.1, 100.0, 2**70, True, None, "=1", "-5", "a ", "\\."]
    )
)


@settings(max_examples=examples(300), deadline=None)
@given(
    st.lists(VALUES, max_size=6) | st.lists(st.floats(), max_size=6) | st.lists(CELLS, max_size=6),
    st.sampled_from([*csv_reading.DELIMITERS, ".", "e", "-"]),
    st.booleans(),
)
def test_bulk_cell_writing_matches_writing_each_cell(values: list[Any], delimiter: str, guard: bool) -> None:
    cells = csv_writing._CellFormatter(delimiter, guard)
    rows = [{"k": "k", "v": value} for value in values]
    found = write_table(rows, ["k", "v"], delimiter=delimiter, header=False, guard_formulas=guard)
    assert found == "".join(f"k{delimiter}{cells.text(value)}\n" for value in values)


@settings(max_examples=examples(300), deadline=None)
@given(
    st.lists(
        st.from_regex(r"-?(0|[1-9][0-9]{0,20})(\.[0-9]{1,20})?", fullmatch=True)
        | st.floats().map(repr)
        | st.sampled_from(["", "null"]),
        min_size=1,
        max_size=6,
    )
    | st.lists(st.text("0179-+.eE \n,", max_size=4), min_size=1, max_size=6)
)
@example(["9007199254740993"])
@example(["0.0000001", "1.50"])
@example(["-0", "1"])
def test_bulk_number_parsing_matches_parsing_each_cell(cells: list[str]) -> None:
    alone = [None if cell == "null" else cell and columns._number(cell) for cell in cells]
    is_number = all(value is not None or cell == "null" for cell, value in zip(cells, alone, strict=True))
    column = columns.InferredColumn()
    found = column.values(cells)
    if is_number:
        assert [(value, type(value)) for value in found] == [(value, type(value)) for value in alone]
        assert column.earlier_cells(found) == cells
    else:
        assert (column.is_text, list(found)) == (True, cells)


@settings(max_examples=examples(150), deadline=None)
@given(
    st.lists(
        st.sampled_from(
            ["", "0", "1", "-2.5", "1.10", "07", "true", "null", "x", "4929123456789012345", "1e5"]
        )
    )
)
def test_a_column_is_written_back_as_it_was(cells: list[str]) -> None:
    text = "k,v\n" + "".join(f"k,{cell}\n" for cell in cells)
    with patch.object(csv_reading, "_BLOCK_CHARS", 8):
        table = read_csv(text, TableOptions())
    kinds = {type(row["v"]) for row in table if row["v"] not in ("", None)}
    assert len(kinds - {int}) <= 1 or kinds <= {int, float}
    again = write_table(table, ["k", "v"], delimiter=",", header=True, guard_formulas=True)
    assert again == (text if str in kinds else text.replace("null", "").replace("1.10", "1.1")) or not cells
