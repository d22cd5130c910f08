"""LibreOffice opens what `format` writes, and `parse` reads what LibreOffice writes."""

from __future__ import annotations

import io
import shutil
import subprocess
from collections.abc import Callable
from datetime import date
from typing import Any

import pytest

from node.language.values import Bytes, from_json, to_json
from tests.unit.language.v2.step_runs import run_step

OFFICE = shutil.which("soffice")
pytestmark = pytest.mark.skipif(
    OFFICE is None, reason="no LibreOffice: apt-get install --no-install-recommends libreoffice-calc-nogui"
)
Convert = Callable[[bytes, str, str, str], Any]

TEXTS = {
    "id": "4929123456789012345",
    "zip": "01067",
    "name": "Müller, „Köln“ ไทย",
    "formula": "=1+1",
    "phone": "+49 30 1234",
    "day": "2026-01-31",
    "note": 'two\nlines, "quoted"',
    "spaces": " a ",
    "long": "7" * 40,
}
ROWS = [TEXTS, {**TEXTS, "id": "0012", "formula": "@SUM(A1:A9)", "phone": "-5", "day": "2026-02-01"}]
NUMBERS = [{"price": 12.5, "qty": 3, "paid": True}, {"price": 0.1, "qty": 1_250_000, "paid": False}]
UTF8, WINDOWS = 76, 1


@pytest.fixture(scope="module")
def convert(tmp_path_factory: pytest.TempPathFactory) -> Convert:
    """Return a function that opens a file in LibreOffice with the import filter `how`, and saves it in
    another format.
    """
    place = tmp_path_factory.mktemp("office")

    def converted(data: bytes, kind: str, how: str, to: str) -> Any:
        file = place / f"table.{kind}"
        file.write_bytes(data)
        command = [str(OFFICE), "--headless", f"-env:UserInstallation={(place / 'profile').as_uri()}"]
        command += [f"--infilter={how}"] if how else []
        command += ["--convert-to", to, "--outdir", str(place / "out"), str(file)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        saved = place / "out" / f"table.{to.partition(':')[0]}"
        assert saved.exists(), done.stdout + done.stderr
        content = saved.read_bytes()
        saved.unlink()
        return to_json(Bytes(content))

    return converted


def as_csv(separator: str, charset: int) -> str:
    return f"csv:Text - txt - csv (StarCalc):{ord(separator)},34,{charset},1"


def excel(rows: list[dict[str, Any]]) -> bytes:
    file = from_json(run_step("format", {"output_type": "EXCEL"}, rows))
    assert type(file) is Bytes
    return file.data


def test_an_excel_file_keeps_its_cells_when_saved_by_libreoffice(convert: Convert) -> None:
    rows = [{**texts, **numbers} for texts, numbers in zip(ROWS, NUMBERS, strict=True)]
    assert run_step("parse", {}, convert(excel(rows), "xlsx", "", "xlsx")) == rows


def test_csv_exported_by_libreoffice_has_the_same_cells(convert: Convert) -> None:
    book = excel([{**texts, **numbers} for texts, numbers in zip(ROWS, NUMBERS, strict=True)])
    options = {"types": {"price": "number", "qty": "number", "paid": "boolean", "*": "text"}}
    for separator, charset, encoding in ((",", UTF8, {}), (";", WINDOWS, {"encoding": "windows-1252"})):
        found = run_step("parse", options | encoding, convert(book, "xlsx", "", as_csv(separator, charset)))
        name = TEXTS["name"].replace("ไทย", "???") if charset == WINDOWS else TEXTS["name"]
        assert found == [
            {**texts, "name": name, **numbers} for texts, numbers in zip(ROWS, NUMBERS, strict=True)
        ]


def test_libreoffice_opens_csv_unchanged_and_evaluates_no_text_as_a_formula(convert: Convert) -> None:
    text = run_step("format", {"output_type": "CSV"}, ROWS)
    guarded = [{**row, "formula": f"'{row['formula']}"} for row in ROWS]
    columns = "/".join(f"{number}/2" for number in range(1, len(TEXTS) + 1))  # Column type 2 is text.
    opened = convert(text.encode(), "csv", f"CSV:44,34,{UTF8},1,{columns}", "xlsx")
    assert run_step("parse", {}, opened) == guarded
    guessed = run_step("parse", {}, convert(text.encode(), "csv", f"CSV:44,34,{UTF8},1", "xlsx"))
    assert [(row["formula"], row["name"], row["day"]) for row in guessed] == [
        (row["formula"], row["name"], row["day"]) for row in guarded
    ]


def test_formula_results_and_dates_from_libreoffice_are_parsed(convert: Convert) -> None:
    openpyxl = pytest.importorskip("openpyxl")
    book, file = openpyxl.Workbook(), io.BytesIO()
    for row in (
        ["day", "net", "gross"],
        [date(2026, 1, 31), 100, "=B2*1.07"],
        [date(2026, 2, 28), 50, "=B3*1.07"],
    ):
        book.active.append(row)
    book.save(file)
    rows = [{"day": "2026-01-31", "net": 100, "gross": 107}, {"day": "2026-02-28", "net": 50, "gross": 53.5}]
    assert run_step("parse", {}, convert(file.getvalue(), "xlsx", "", "xlsx")) == rows
    saved = run_step("parse", {}, convert(file.getvalue(), "xlsx", "", as_csv(",", UTF8)))
    assert [row["gross"] for row in saved] == [107, 53.5]
