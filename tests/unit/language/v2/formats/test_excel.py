"""Excel files in `parse` and `format`, checked with openpyxl itself."""

from __future__ import annotations

import io
import sys
from datetime import date, datetime
from typing import Any

import pytest

from node.language.steps.base import StepFailed
from node.language.v2.formats import excel
from node.language.values import Bytes, from_json, to_json
from tests.transcripts import Transcribed, transcribed
from tests.unit.language.v2.step_runs import run_step

openpyxl = pytest.importorskip("openpyxl", reason="openpyxl is not here: pip install 'thaiyyal-node[excel]'")


def workbook(*rows: list[Any], **sheets: list[list[Any]]) -> Any:
    """Return an Excel file with these rows and sheets, as a JSON value."""
    book = openpyxl.Workbook()
    for row in rows:
        book.active.append(row)
    for name, others in sheets.items():
        sheet = book.create_sheet(name)
        for row in others:
            sheet.append(row)
    file = io.BytesIO()
    book.save(file)
    return to_json(Bytes(file.getvalue()))


def parse(file: Any, **data: Any) -> Any:
    return run_step("parse", data, file)


def written(value: Any, **data: Any) -> tuple[Any, list[list[Any]]]:
    """Run `format`, and return the first sheet and its rows."""
    file = from_json(run_step("format", {"output_type": "EXCEL", **data}, value))
    assert file.type == excel.FILE_TYPE
    sheet = openpyxl.load_workbook(io.BytesIO(file.data)).active
    return sheet, [list(row) for row in sheet.iter_rows(values_only=True)]


def test_cells_keep_their_excel_types() -> None:
    file = workbook(
        ["sku", "qty", "zip", "paid", "day", "at", "size"],
        ["00123", 1, "10115", True, date(2026, 1, 31), datetime.fromisoformat("2026-01-31T12:30"), "M"],
        ["5", 2.5, "20095", False, None, None, 28],
        [None] * 7,
        ["7", None, "1", None, None, None, None],
    )
    first = {
        "sku": "00123",
        "qty": 1,
        "zip": "10115",
        "paid": True,
        "day": "2026-01-31",
        "at": "2026-01-31T12:30:00",
    }
    rest = {"paid": "", "day": "", "at": "", "size": ""}
    assert parse(file) == [
        {**first, "size": "M"},
        {"sku": "5", "qty": 2.5, "zip": "20095", **rest, "paid": False, "size": "28"},
        {"sku": "7", "qty": "", "zip": "1", **rest},
    ]
    assert [type(value) for value in parse(file)[1].values()].count(str) == 5
    assert parse(file, types={"sku": "number", "*": "text"})[0] == {
        **dict.fromkeys(first, ""), **first, "sku": 123, "qty": "1", "paid": "true", "size": "M"
    }  # fmt: skip


def test_titles_sheets_and_headers_are_found_as_in_other_tables() -> None:
    file = workbook(
        ["Stock of June"], [], ["sku", "price", "price"], ["A", 1, 2], Old=[["x"], [1]], Bare=[["a", 1]]
    )
    assert parse(file) == [{"sku": "A", "price": 1, "price_2": 2}]
    assert parse(file, sheet="Old") == [{"x": 1}]
    assert parse(file, sheet="Bare", header=0) == [{"column_1": "a", "column_2": 1}]
    assert parse(file, header=3) == parse(file)


@pytest.mark.parametrize(
    ("file", "data", "message"),
    [
        (workbook(["a"]), {"sheet": "x"}, transcribed("'x'", "Sheet")),
        (
            to_json(Bytes(b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1")),
            {},
            transcribed(),
        ),
        (to_json(Bytes(b"PK\x03\x04 and nothing more")), {}, transcribed()),
        (
            "a,b",
            {"input_type": "EXCEL"},
            transcribed("text"),
        ),
        (
            workbook(["a", "b"], ["x", 1]),
            {"types": {"b": "boolean", "a": "number"}},
            transcribed("2", "'a'", "'x'"),
        ),
        (
            workbook(["a", None, None], [1, 2, 3]),
            {},
            transcribed("2", "3"),
        ),
    ],
)
def test_unreadable_files_are_explained(file: Any, data: Any, message: Transcribed) -> None:
    with pytest.raises(StepFailed) as failed:
        parse(file, **data)
    assert str(failed.value) == message


def test_a_zip_bomb_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(excel, "unpacked_bytes_max", 1000)
    with pytest.raises(StepFailed, check=transcribed("1000")):
        parse(workbook(["a"]))


def test_output_is_readable_by_openpyxl_and_parse() -> None:
    rows = [
        {"sku": "00123", "qty": 1, "id": 4929123456789012345, "formula": "=1+1", "ok": True},
        {"sku": "=", "qty": -2.5, "list": [1], "none": None},
    ]
    sheet, found = written(rows, sheet="Stock")
    assert sheet.title == "Stock"
    assert found == [
        ["sku", "qty", "id", "formula", "ok", "list", "none"],
        ["00123", 1, "4929123456789012345", "=1+1", True, None, None],
        ["=", -2.5, None, None, None, "[1]", None],
    ]
    assert [cell.data_type for cell in sheet[2]][:5] == ["s", "n", "s", "s", "b"], "a text and no formula"
    assert written(rows, columns=["qty", "sku"], include_headers=False)[1] == [[1, "00123"], [-2.5, "="]]
    again = parse(run_step("format", {"output_type": "EXCEL"}, rows))
    assert again[0] == {**rows[0], "id": "4929123456789012345", "list": "", "none": ""}


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("x" * 32_768, transcribed("32767")),
        ("a\0", transcribed()),
    ],
)
def test_what_excel_cannot_hold_is_an_error(value: str, message: Transcribed) -> None:
    with pytest.raises(StepFailed, check=message):
        written([{"a": value}])


def test_a_node_without_openpyxl_says_how_to_install_it(monkeypatch: pytest.MonkeyPatch) -> None:
    file = workbook(["a"])
    monkeypatch.setitem(sys.modules, "openpyxl", None)
    for kind, data, value in (("parse", {}, file), ("format", {"output_type": "EXCEL"}, [{"a": 1}])):
        with pytest.raises(StepFailed, match=r"pip install 'thaiyyal-node\[excel\]'"):
            run_step(kind, data, value)


def test_a_cover_sheet_is_not_taken_as_the_table() -> None:
    table = [["sku", "qty"], ["A", 1]]
    for first in ([], [["Exported on Monday"], ["By Ann"]]):
        file = workbook(*first, Orders=table)
        with pytest.raises(StepFailed, match=r'"sheet": "Orders"'):
            parse(file)
        assert parse(file, sheet="Orders") == [{"sku": "A", "qty": 1}]
        assert parse(file, sheet="Sheet") == [{"Exported on Monday": "By Ann"}][: len(first)]
    assert parse(workbook(["mail"], ["a@example.com"], Notes=[["x"]])) == [{"mail": "a@example.com"}]


def test_unit_and_total_rows_are_reported() -> None:
    units = workbook(["name", "price"], [None, "$"], ["Tea", 2.5], ["Rice", 3])
    totals = workbook(["name", "price"], ["Tea", 2.5], ["Rice", 3], ["Total", 5.5])
    for types in ({}, {"price": "number"}):
        with pytest.raises(StepFailed, check=transcribed("2")):
            parse(units, types=types)
        with pytest.raises(StepFailed, check=transcribed("4")):
            parse(totals, types=types)
        rows = [{"name": "Tea", "price": 2.5}, {"name": "Rice", "price": 3}]
        assert parse(units, types=types, skip=[2]) == parse(totals, types=types, skip=[-1]) == rows
