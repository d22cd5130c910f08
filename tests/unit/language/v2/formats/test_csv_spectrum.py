"""Tests the CSV reader with the examples of RFC 4180, and with csv-spectrum if it is next to the checkout."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from node.language.v2.formats.csv_reading import read_csv
from node.language.v2.formats.tables import InvalidTable, TableOptions

TABLES = Path(__file__).resolve().parents[6] / "shared" / "public" / "csv-spectrum"
TEXTS = TableOptions(types={"*": "text"})


@pytest.mark.skipif(not TABLES.exists(), reason=f"{TABLES} is not here")
def test_the_tables_of_csv_spectrum() -> None:
    files = sorted(TABLES.glob("csvs/*.csv"))
    assert len(files) > 10
    for file in files:
        expected = json.loads((TABLES / "json" / f"{file.stem}.json").read_text())
        assert read_csv(file.read_bytes().decode(), TEXTS) == expected, file.stem


@pytest.mark.parametrize(
    ("section", "text", "rows"),
    [
        ("2.1", "aaa,bbb,ccc\r\nzzz,yyy,xxx\r\n", [["aaa", "bbb", "ccc"], ["zzz", "yyy", "xxx"]]),
        ("2.2", "aaa,bbb,ccc\r\nzzz,yyy,xxx", [["aaa", "bbb", "ccc"], ["zzz", "yyy", "xxx"]]),
        ("2.4", "aaa,bbb,ccc", [["aaa", "bbb", "ccc"]]),
        ("2.5", '"aaa","bbb","ccc"\r\nzzz,yyy,xxx', [["aaa", "bbb", "ccc"], ["zzz", "yyy", "xxx"]]),
        ("2.6", '"aaa","b\r\nbb","ccc"\r\nzzz,yyy,xxx', [["aaa", "b\r\nbb", "ccc"], ["zzz", "yyy", "xxx"]]),
        ("2.7", '"aaa","b""bb","ccc"', [["aaa", 'b"bb', "ccc"]]),
    ],
)
def test_the_examples_of_rfc_4180(section: str, text: str, rows: list[Any]) -> None:
    found = read_csv(text, TableOptions(header=0))
    assert [list(row.values()) for row in found] == rows, section


def test_a_header_names_as_many_fields_as_the_records_have() -> None:
    """Section 2.3 and 2.4."""
    text = "field_name,field_name,field_name\r\naaa,bbb,ccc\r\n"
    names = ["field_name", "field_name_2", "field_name_3"]
    assert read_csv(text, TableOptions()) == [dict(zip(names, ["aaa", "bbb", "ccc"], strict=True))]
    with pytest.raises(InvalidTable, match="line 3 has 2 cells"):
        read_csv(f"{text}zzz,yyy\r\n", TableOptions())
