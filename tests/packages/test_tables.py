"""Tests thaiyyal-tables for compatibility with openpyxl and LibreOffice."""

from __future__ import annotations

import io
import random
import zipfile
from contextlib import suppress
from datetime import date, datetime
from pathlib import Path

import openpyxl

import thaiyyal_tables as tables
from node.language.v2.formats.excel import read_excel
from node.language.v2.formats.tables import TableOptions
from node.language.values import Bytes
from tests.packages.sql_cases import failure
from tests.transcripts import transcribed
from thaiyyal import StepFailed
from thaiyyal.testing import run_step

TEXTS = ["=1+1", "{=A1}", "@SUM(A1)", "007", "https://example.com", "<r><t>a</t></r>", "#N/A", " தையல்\n🧵"]
SALES = [["Sales of June"], [], ["name", "zip", "price", "day"], ["rice", "01067", 10.5, date(2026, 6, 1)]]
RICE = {"name": "rice", "zip": "01067", "price": 10.5, "day": "2026-06-01"}


def saved(**sheets) -> bytes:
    book, file = openpyxl.Workbook(), io.BytesIO()
    book.remove(book.active)
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        sheet.sheet_state = "hidden" if name == "hidden" else "visible"
        for row in rows:
            sheet.append(row)
    book.save(file)
    return file.getvalue()


def loaded(file):
    return openpyxl.load_workbook(io.BytesIO(file))


async def rows_of(file, **fields):
    return (await run_step(tables.read, file, **fields))["rows"]


async def test_a_first_row_that_could_be_data_needs_the_header_option():
    assert '"header": 0' in str(await failure(rows_of("Rent,2000\nFood,300\n")))
    assert await rows_of("Rent,2000\nFood,300\n", header=1) == [{"Rent": "Food", "2000": 300}]


async def test_a_text_stays_a_text():
    rows = [{"=A2": text} for text in TEXTS]
    file = await run_step(tables.write, rows)
    cells = [(cell.value, cell.data_type, cell.hyperlink) for (cell,) in loaded(file).active]
    assert cells == [(text, "s", None) for text in ["=A2", *TEXTS]]
    assert await rows_of(file) == rows
    assert await run_step(tables.write, rows[:1], output_type="CSV") == b"'=A2\n'=1+1\n"


async def test_numbers_keep_their_digits_and_dates_are_dates():
    at = datetime.fromisoformat("2026-01-31T12:30+01:00")
    values = [
        0.1 + 0.2,
        10**15 - 1,
        10**15 + 1,
        10**30,
        True,
        None,
        {"a": [1]},
        at,
        "2026-01-31",
        "2026-01-31",
    ]
    row = dict(zip("abcdefghij", values, strict=True))
    cells = loaded(await run_step(tables.write, [row], formats={"a": "0.00", "j": "dd.mm.yyyy"})).active[2]
    assert [cell.value for cell in cells] == [
        *(0.1 + 0.2, 10**15 - 1, "1000000000000001", str(10**30), True, None, '{"a":[1]}'),
        *(at.replace(tzinfo=None), "2026-01-31", datetime.fromisoformat("2026-01-31")),
    ]
    assert [cells[at].number_format for at in (0, 1, 9)] == ["0.00", "0", "dd.mm.yyyy"]


async def test_the_same_rows_give_the_same_file_at_any_time():
    sheets = [{"sheet": "June", "rows": [RICE]}, {"sheet": "July", "rows": [], "columns": ["name"]}]
    file = await run_step(tables.workbook, sheets=sheets, name="sales.xlsx")
    assert (file, file.name) == (await run_step(tables.workbook, sheets=sheets), "sales.xlsx")
    book = loaded(file)
    assert (book.sheetnames, list(book["July"].values)) == (["June", "July"], [("name",)])
    assert book.properties.created.year == book.properties.modified.year == 2000
    assert {part.date_time[0] for part in zipfile.ZipFile(io.BytesIO(file)).infolist()} == {1980}


async def test_the_result_of_a_query_is_written_as_its_rows():
    result = {"rows": [{"a": "ä;", "b": 10**20}], "columns": ["b", "a"], "count": 1, "next": None}
    file = await run_step(tables.write, result, output_type="CSV", delimiter=";", encoding="windows-1252")
    assert (file, file.name) == (b'b;a\n100000000000000000000;"\xe4;"\n', "table.csv")
    assert await rows_of(file) == result["rows"]


async def test_a_workbook_is_read_as_parse_reads_it():
    apart = [[], [None, "a", "b", "c"], [None, 1, "#DIV/0!", True], [None, 2, 3, False]]
    file = saved(hidden=[["x"]], June=SALES, apart=apart, empty=[])
    assert await rows_of(file) == [RICE]
    for sheet, header in (("apart", None), ("apart", 0), ("June", 3), ("empty", None)):
        assert await rows_of(file, sheet=sheet, header=header) == read_excel(
            Bytes(file), TableOptions(header), sheet
        )
    assert (await run_step(tables.sheets, file))["sheets"][0] == {"name": "hidden", "hidden": True}
    assert await rows_of("```csv\na,b\n1,2\n```") == [{"a": 1, "b": 2}]
    text = "Sales of June;;;\r\n\r\nname;zip;price;day\r\nrice;01067;10,50;01.06.2026\r\n"
    assert await rows_of(text.encode("utf-16"), types={"price": "number", "day": "day_first"}) == [RICE]


async def test_libreoffice_files_are_read_and_corruption_is_reported():
    rows, chance = [RICE, RICE | {"name": "=1+1"}], random.Random(1)
    files = [
        (Path(__file__).parents[1] / "data" / "tables" / name).read_bytes()
        for name in ("sales.xls", "sales.ods")
    ]
    for file in (*files, await run_step(tables.write, rows)):
        assert await rows_of(file) == rows
        for _ in range(200):
            damaged = bytearray(file)
            damaged[chance.randrange(len(damaged))] ^= 1 << chance.randrange(8)
            with suppress(StepFailed):
                tables.read(bytes(damaged))


async def test_a_stray_cell_after_many_empty_columns_is_read_quickly():
    between = "," * 200_000
    assert await rows_of(f"a,b{between}\n1,2{between}x\n", delimiter=",", header=1) == [
        {"a": 1, "b": 2, "": "x"}
    ]


async def test_a_long_table_comes_in_pages_whose_columns_have_one_kind():
    text = "n,zip\n" + "".join(f"{n},10115\n" for n in range(10_000)) + "10000,01067\n"
    assert (await failure(rows_of(text))).code == "result_too_large"
    first = await run_step(tables.read, text, limit=10_000)
    last = await run_step(tables.read, text, limit=10_000, after=first["next"])
    assert (first["rows"][-1], first["total"]) == ({"n": 9999, "zip": "10115"}, 10_001)
    assert (last["rows"], last["next"]) == ([{"n": 10_000, "zip": "01067"}], None)


async def test_a_table_that_needs_pages_is_refused_before_its_end_is_read():
    assert (await failure(rows_of("a,b\n" + "1,2\n" * 20_000 + "1,2,3\n"))).code == "result_too_large"


async def test_a_sheet_without_a_header_in_its_first_line_needs_the_option():
    booking = [date(2026, 5, 2), "Bakery", 4.2]
    file = saved(plain=[booking] * 2, bank=[["Account", "Club"], [], ["Day", "Payee", "Amount"], booking])
    for sheet, header, count in (("plain", 0, 2), ("bank", 3, 1)):
        assert (await failure(rows_of(file, sheet=sheet))).message == transcribed(f'"header": {header}')
        rows = await rows_of(file, sheet=sheet, header=header)
        assert [list(row.values()) for row in rows] == [["2026-05-02", "Bakery", 4.2]] * count


async def test_what_cannot_be_read_or_written_says_why():
    for step, given, fields, expected in (
        (tables.read, saved(June=SALES), {"sheet": "July"}, transcribed("'June'")),
        (tables.read, saved(June=SALES)[:900], {}, transcribed()),
        (tables.read, saved(far=[["a"], *[[]] * 9000, {"XFD": 1}]), {}, transcribed()),
        (tables.read, {"a": 1}, {}, transcribed()),
        (tables.read, "a,b", {"after": "x"}, transcribed("`next`")),
        (tables.sheets, b"a,b", {}, transcribed()),
        (tables.write, [1], {}, transcribed()),
        (tables.write, [RICE], {"sheet": "a/b"}, transcribed("a/b")),
        (tables.write, [RICE], {"formats": {"prize": "0"}}, transcribed("formats", "prize")),
        (tables.write, [{"a": "x" * 32_768}], {}, transcribed(32767)),
        (tables.write, [{str(n): 1} for n in range(1500)], {}, transcribed()),
        (tables.write, [{"a": "த"}], {"output_type": "CSV", "encoding": "latin-1"}, transcribed("line 2")),
        (tables.write, [RICE], {"output_type": "CSV", "encoding": "zip"}, transcribed("zip")),
    ):
        error = await failure(run_step(step, given, **fields))
        assert (error.message, error.retryable) == (expected, False)


async def test_s3_and_ssh_results_are_accepted_unless_partial():
    read = {"file": saved(June=SALES), "text": None, "size": 1, "next": None}
    assert await rows_of(read) == [RICE]
    assert (await run_step(tables.sheets, read))["sheets"][0]["name"] == "June"
    read |= {"file": None, "text": "a,b\n1,2"}
    assert await rows_of(read) == [{"a": 1, "b": 2}]
    assert (await failure(rows_of(read | {"next": 7}))).message == transcribed()


async def test_the_file_extension_selects_the_format():
    for name, begin in (("a.CSV", b"a,b"), ("a.tsv", b"a\tb"), ("a.xlsx", b"PK")):
        assert (await run_step(tables.write, [{"a": 1, "b": 2}], name=name)).startswith(begin)


async def test_a_long_whole_number_that_a_program_has_saved_keeps_its_digits():
    file, parts = io.BytesIO(), zipfile.ZipFile(io.BytesIO(saved(a=[["id", "n"], [777, 1]])))
    with zipfile.ZipFile(file, "w") as changed:
        for name in parts.namelist():
            changed.writestr(name, parts.read(name).replace(b">777<", b">1234567890123456789<"))
    assert await rows_of(file.getvalue()) == [{"id": 1234567890123456789, "n": 1}]
