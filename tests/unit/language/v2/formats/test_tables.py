"""Tests for reading real-world CSV files."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.v2.formats.csv_reading import read_csv
from node.language.v2.formats.tables import InvalidTable, TableOptions
from tests.transcripts import Transcribed, transcribed

NUMBERS = [{"a": 1.0, "b": 2.0}, {"a": 3.0, "b": 4.0}]


def read(text: str, delimiter: str | None = None, **options: Any) -> list[dict[str, Any]]:
    return read_csv(text, TableOptions(**options), delimiter=delimiter)


@pytest.mark.parametrize(
    "text",
    [
        "a,b\n1,2\n3,4\n",
        "a,b\n1,2\n3,4",
        "a,b\r\n1,2\r\n3,4\r\n",
        "a,b\r1,2\r3,4",
        "a,b\r\n1,2\n3,4\r",
        "\ufeffa,b\n1,2\n3,4\n",
        "a;b\n1;2\n3;4\n",
        "a\tb\n1\t2\n3\t4\n",
        "a|b\n1|2\n3|4\n",
        "sep=;\r\na;b\r\n1;2\r\n3;4",
        '"sep=,"\na,b\n1,2\n3,4',
        'SEP=\t\n"a"\tb\n1\t2\n3\t"4"',
        '"a","b"\n"1","2"\n"3","4"\n',
        "\n\na,b\n\n1,2\n  \n3,4\n\n\n",
        "a,b\n1,2\n,\n3,4\n,\n,\n",
        "a , b\n1 ,2 \n 3, 4",
        ' "a" ,b\n1, "2" \n3,4 ',
        "a,b,\n1,2,\n3,4,\n",
        "a,b\n1,2,,\n3,4\n",
        "a,b,,\n1,2\n3,4,,\n",
        "Report of June\n\na,b\n1,2\n3,4\n",
        "Report of June,\n,\na,b\n1,2\n3,4\n",
        "Report\n\nAll shops\n\na;b\n1;2\n3;4\n",
    ],
)
def test_one_table_in_the_forms_that_programs_give_it(text: str) -> None:
    assert read(text) == NUMBERS


@pytest.mark.parametrize(
    "title", ["Report\n", "# Made by Ann\n# On Monday\n", "Report,,\n", '"Report, June"\n', "Report\n\n"]
)
def test_a_title_above_the_header(title: str) -> None:
    assert read(f"{title}sku,name,price\nA,Tea,2.5\n") == [{"sku": "A", "name": "Tea", "price": 2.5}]


@pytest.mark.parametrize(
    "above",
    [",Name,\n", "# Exported on Monday\n", "Shop\n\n,Details,\n"],
)
def test_names_of_groups_and_notes_above_the_header(above: str) -> None:
    assert read(f"{above}sku,name,price\nA,Tea,2.5\n") == [{"sku": "A", "name": "Tea", "price": 2.5}]


@pytest.mark.parametrize(
    "text",
    [
        "name,qty\nTotal,5\nShell,7\n",  # a company
        "name,qty\nShell,7\nTotal,5\n",
        "name,qty,note\nShell,7,\nTotal,5,\n",
        "day,temperature,rain\n,n/a,n/a\nMo,5,7\n",
        "name,,price\nTea,green,dear\nRice,white,cheap\n",
        'a,b\n"1,50",\n2,3\n4,5\n',
        "a,b\nx,y\n1,2\n",
        'name\n"x,y"\n""\n',
        "name\n-\n1\n2\n",
        "paid,qty\ntrue,\n1,2\n3,4\n",
    ],
)
def test_rows_that_resemble_totals_or_units_are_still_rows(text: str) -> None:
    assert len(read(text)) == text.count("\n") - 1


@pytest.mark.parametrize(
    ("text", "skip"),
    [
        ("a,b\nkg,$\n1,2\n3,4\n", [2]),
        ("a,b\n1,2\n3,4\nTotal,6\n\n", [-1]),
        ("a,b\nkg,$\n1,2\n3,4\nTotal,6\nMean,3\n", [2, -1, -2]),
        ('a,b\n"k\ng",$\n1,2\nx,\n3,4\n', [2, 5]),
        ("Shop,7\na,b\n1,2\n3,4\n", [1]),
    ],
)
def test_skipped_lines_are_omitted(text: str, skip: list[int]) -> None:
    for line_end in ("\n", "\r\n", "\r"):
        assert read(text.replace("\n", line_end), skip=skip) == NUMBERS


def test_lines_can_be_skipped_at_any_position() -> None:
    text = "n,b\n" + "".join(f'{number},"x\ny"\n' for number in range(30_000)) + "Total,\n"
    rows = read(text, skip=[50_002, -1])
    assert [row["n"] for row in rows] == [float(number) for number in range(30_000) if number != 25_000]
    assert read("n,b\nTotal,6\n", skip=[]) == [{"n": "Total", "b": 6.0}]
    assert read("n,b\n", skip=[-1]) == [], "the names stay"
    with pytest.raises(InvalidTable, check=transcribed("3")):
        read('n,b\n"1\n2",3\n', skip=[3])


@pytest.mark.parametrize(
    ("text", "row"),
    [
        ("name;price;tax\nTea;1,50;0,20\n", {"name": "Tea", "price": 1.5, "tax": 0.2}),
        ("name,tags\nTea,a;b\n", {"name": "Tea", "tags": "a;b"}),
        ("note\nGood; cheap\n", {"note": "Good; cheap"}),
        ('a,b\n"x\r\ny","say ""yes"""\n', {"a": "x\r\ny", "b": 'say "yes"'}),
        ('a,b\n5" pipe,3" pipe\n', {"a": '5" pipe', "b": '3" pipe'}),
        ('a,b\n" x "," y,z "\n', {"a": " x ", "b": " y,z "}),
        (",name\n0,Tea\n", {"": 0.0, "name": "Tea"}),
        ("name,\nTea,1\n", {"name": "Tea", "": 1.0}),
        ("price,price,price_2\n1,2,3\n", {"price": 1.0, "price_3": 2.0, "price_2": 3.0}),
        ("a,b\n1,x\0\n", {"a": 1.0, "b": "x\0"}),
    ],
)
def test_cell_contents_are_preserved(text: str, row: dict[str, Any]) -> None:
    assert read(text) == [row]


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["1", "-2.5", "0", "0.05"], [1.0, -2.5, 0.0, 0.05]),
        (["1", "", "3"], [1.0, "", 3.0]),
        (["1", "null", "3"], [1.0, None, 3.0]),
        (["true", "false", ""], [True, False, ""]),
        (["", ""], ["", ""]),
        (["01067", "10115"], ["01067", "10115"]),
        (["12.50", "3.25", "-0.10", "7.00"], [12.5, 3.25, -0.1, 7.0]),
        (["1.10", "x"], ["1.10", "x"]),
        (["+49301234", "5"], ["+49301234", "5"]),
        (["1.10", "1.1", "2"], ["1.10", "1.1", "2"]),
        (["1.10", "1.2", "2.00", "2.0", "2"], [1.1, 1.2, 2.0, 2.0, 2.0]),
        (["1.234", "5"], [1.234, 5.0]),
        (["1,50", "2"], ["1,50", "2"]),
        (["1.250E+01", "-1e-05", "", "7"], [12.5, -0.00001, "", 7.0]),
        (["1.250E+01", "01067"], ["1.250E+01", "01067"]),
        (["12E3", "2"], ["12E3", "2"]),
        (["1e+400"], ["1e+400"]),
        (["1e5", "2"], ["1e5", "2"]),
        (["1_000", "0x1p4", "-0"], ["1_000", "0x1p4", "-0"]),
        (["Nan", "1"], ["Nan", "1"]),
        (["inf"], ["inf"]),
        (["Green", "28"], ["Green", "28"]),
        (["true", "1"], ["true", "1"]),
        (["null", "true", "x"], ["null", "true", "x"]),
        (["4929123456789012345", "1"], [4929123456789012345, 1.0]),
        (["123456789012345678901234567890"], [123456789012345678901234567890]),
        (["0.12345678901234567890123"], ["0.12345678901234567890123"]),
        (["9" * 5000], ["9" * 5000]),
        (["1\n2"], ["1\n2"]),
        (["5\n"], ["5\n"]),
    ],
)
def test_a_column_is_numbers_only_when_each_cell_is_written_as_one(
    cells: list[str], values: list[Any]
) -> None:
    found = read("k,v\n" + "".join(f'k,"{cell}"\n' for cell in cells))
    assert [(row["v"], type(row["v"])) for row in found] == [(value, type(value)) for value in values]


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["7", "12,50", "12,5", "-0,125", "", "null"], [7, 12.5, 12.5, -0.125, "", None]),
        (["1.234,50", "1.200", "1 200", "1\xa0200,5"], [1234.5, 1200, 1200, 1200.5]),
        (["1,234", "2,5"], [1.234, 2.5]),
        (["1234,567"], [1234.567]),
        (["1,250E+01"], [12.5]),
        (["1.234", "2.5"], [1.234, 2.5]),
        (["0.125"], [0.125]),
        (["1,234", "10,125", "5"], None),
        (["1.234", "5"], None),
        (["1,5", "1.5"], None),
        (["1,5", "01067"], None),
        (["1,5", "12E3"], None),
        (["1,2,3", "1,5"], None),
    ],
)
def test_a_table_with_semicolons_has_decimal_commas_unless_a_column_is_ambiguous(
    cells: list[str], values: list[Any] | None
) -> None:
    found = read("k;v\n" + "".join(f"k;{cell}\n" for cell in cells))
    assert [row["v"] for row in found] == (values or cells)


def test_a_point_may_group_thousands_only_in_a_table_that_may_have_decimal_commas() -> None:
    assert read("a\tb\n1.5\t1.234\n") == [{"a": 1.5, "b": 1.234}]
    assert read("a\tb\n1,5\t1.234\n") == [{"a": 1.5, "b": "1.234"}]
    with pytest.raises(InvalidTable, check=transcribed("line 2", "'1.234'", "decimal_comma")):
        read("a;b\nx;1.234\n", types={"b": "number"})
    assert read("a;b\nx;1.234\n", types={"b": "decimal_comma"}) == [{"a": "x", "b": 1234}]


def test_versions_retain_their_trailing_zeros() -> None:
    assert [row["App version"] for row in read("App version\n1.9\n1.10\n")] == ["1.9", "1.10"]
    found = read("k,v\nk,1.10\n" + "k,2.25\n" * 5000 + "k,1.1\n")
    assert (found[0]["v"], found[-1]["v"]) == ("1.10", "1.1")


def test_a_column_that_turns_out_to_be_text_retains_its_original_cells() -> None:
    cells = ["1", "-2.50", "", "null", "4929123456789012345"] * 20_000
    found = read(
        "n,b,v\n" + "".join(f"{place},true,{cell}\n" for place, cell in enumerate(cells)) + "7,null,x\n"
    )
    assert [row["v"] for row in found] == [*cells, "x"]
    assert found[-2:] == [{"n": 99_999.0, "b": True, "v": cells[-1]}, {"n": 7.0, "b": None, "v": "x"}]


def test_rows_that_are_read_in_blocks_are_those_of_the_text() -> None:
    texts = ["plain", 'with "quotes"', "two\nlines", "a, b", ""]
    rows = [{"n": float(place), "text": f"{texts[place % 5]}{place}"} for place in range(30_000)]
    lines = ['{:.0f},"{}"\n'.format(row["n"], str(row["text"]).replace('"', '""')) for row in rows]
    assert read("n,text\n" + "".join(lines)) == rows
    assert read('5" n,text\n' + "".join(lines)) == [{'5" n': row["n"], "text": row["text"]} for row in rows]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "a,b\n1,2\n1,2,3\n",
            transcribed("3", "1", "2"),
        ),
        (
            'a;b\n"x\ny";2\n\n3\n',
            transcribed("5", "1", "2"),
        ),
        (
            "Shop,7\nDay,8\n\na,b,c\n1,2,3\n",
            transcribed('"header": 4', '"header": 1'),
        ),
        ('a,b\n1,2\n"x,1\n2,3\n', transcribed("3")),
        ('a,b\n1,"say "yes""\n', transcribed("2")),
        (
            "name,\nTea,n/a\nRice,5\n",
            transcribed("1"),
        ),
        ("g,,h,\n1,2,3,4\n", transcribed("1", "2", "4")),
        (
            "id,name,qty,price\n,,-,$\n1,Tea,2,2.5\n2,Rice,1,3\n",
            transcribed("2", "('-', '$')", "[2]"),
        ),
        (
            "id,name,qty\n1,Tea,2\n2,Rice,1\nTotal,,3\n\n",
            transcribed("4", "('Total')"),
        ),
        ("name,price\nTea,1.5\nRice,2.25\nSumme:,3.75\n", transcribed("4")),
        ("name;price\nTea;1,50\nRice;2,00\n;\nรวม;3,50\n", transcribed("5")),
    ],
)
def test_ambiguous_input_is_an_error_with_its_line(text: str, message: Transcribed) -> None:
    with pytest.raises(InvalidTable, check=message):
        read(text)


def test_a_line_far_down_has_its_number() -> None:
    with pytest.raises(InvalidTable, match="line 60002 has 1 cell"):
        read("a,b\n" + '1,"2"\n' * 60_000 + "3\n")


def test_options_resolve_ambiguity() -> None:
    assert read("a;b,c;d\n1;2,3;4\n", delimiter=";") == [{"a": 1.0, "b,c": 2.3, "d": 4.0}]
    assert read("Shop,7\nDay,8\n\na,b\n1,2\n", header=4) == NUMBERS[:1]
    assert read("1,2\n3,4\n", header=0) == [
        {"column_1": 1.0, "column_2": 2.0},
        {"column_1": 3.0, "column_2": 4.0},
    ]
    assert read("a,b\n1,2\n", types={"*": "text", "b": "number"}) == [{"a": "1", "b": 2.0}]
    with pytest.raises(InvalidTable, check=transcribed("9")):
        read("a,b\n", header=9)
    with pytest.raises(InvalidTable, check=transcribed("prise", "price")):
        read("sku,price\n", types={"prise": "number"})


@pytest.mark.parametrize(
    ("kind", "cells", "values"),
    [
        ("number", ["1,50", "2", "", "1.234,5"], [1.5, 2.0, None, 1234.5]),
        ("number", ["1.50", "1,234.5", "+7", "1e3"], [1.5, 1234.5, 7.0, 1000.0]),
        ("number", ["1 234,50", "1\u202f234", "12'345"], [1234.5, 1234.0, 12345.0]),
        ("number", ["1,234,567", "1,234"], [1234567.0, 1234.0]),
        ("number", ["1.234"], [1.234]),
        ("number", ["0049", "4929123456789012345"], [49.0, 4929123456789012345]),
        ("number", ["$12.50", "-$3", "$-3", "7", "($1,250.00)", ""], [12.5, -3.0, -3.0, 7.0, -1250.0, None]),
        ("number", ["12,50 €", "1.250,00 €"], [12.5, 1250.0]),
        ("number", ["THB 5", "THB 7.25"], [5.0, 7.25]),
        ("number", ["5 kg", "0.4 kg"], [5.0, 0.4]),
        ("number", ["5%", "12.5%"], [5.0, 12.5]),
        ("number", ["5 km/h", "7 km/h"], [5.0, 7.0]),
        ("number", ["5-", "7", "Fr. 5.-", "5,-"], [-5.0, 7.0, 5.0, 5.0]),
        ("number", ["１２．５０", "๑๒", "\u22125"], [12.5, 12.0, -5.0]),
        ("number", ["1.250E+01", "3"], [12.5, 3.0]),
        ("number", ["1,5e3 €"], [1500.0]),
        ("decimal_comma", ["1,234", "1.234"], [1.234, 1234.0]),
        ("decimal_comma", ["1.234"], [1234.0]),
        ("decimal_point", ["1,234"], [1234.0]),
        ("decimal_point", ["1,234", "1.234"], [1234.0, 1.234]),
        ("boolean", ["TRUE", "no", "1", ""], [True, False, True, None]),
        ("text", ["1", ""], ["1", ""]),
        ("date", ["2026-01-31", "2026/1/31", "", "20260"], ["2026-01-31", "2026-01-31", None, "1955-06-20"]),
        ("date", ["31.01.2026", "1. 2. 2026"], ["2026-01-31", "2026-02-01"]),
        ("date", ["31/01/2026", "01/02/2026"], ["2026-01-31", "2026-02-01"]),
        ("date", ["1/31/2026", "01/02/2026"], ["2026-01-31", "2026-01-02"]),
        ("date", ["1/1/2026"], ["2026-01-01"]),
        ("day_first", ["01/02/2026", "01-02-2026"], ["2026-02-01"] * 2),
        ("day_first", ["02.05.26", "2/5/68", "2-May-69"], ["2026-05-02", "2068-05-02", "1969-05-02"]),
        ("month_first", ["5/2/26 8:15", "May 2, 99"], ["2026-05-02T08:15:00", "1999-05-02"]),
        ("month_first", ["01/02/2026", "01.02.2026"], ["2026-01-02", "2026-02-01"]),
        (
            "date",
            ["31 Jan 2026", "Jan 31, 2026", "31-January-2026", "3 May 2026"],
            ["2026-01-31"] * 3 + ["2026-05-03"],
        ),
        (
            "date",
            ["46053", "46053.75", "46053.3437500"],
            ["2026-01-31", "2026-01-31T18:00:00", "2026-01-31T08:15:00"],
        ),
        ("date", ["2026-01-31 8:15", "1/31/2026, 8:15 PM"], ["2026-01-31T08:15:00", "2026-01-31T20:15:00"]),
        (
            "date",
            ["2026-01-31T08:15:10.5Z", "2026-01-31 08:15+0700"],
            ["2026-01-31T08:15:10.5Z", "2026-01-31T08:15:00+0700"],
        ),
    ],
)
def test_a_column_with_a_declared_type_is_converted(kind: str, cells: list[str], values: list[Any]) -> None:
    text = "k\tv\n" + "".join(f"k\t{cell}\n" for cell in cells)
    assert [row["v"] for row in read(text, types={"v": kind})] == values


@pytest.mark.parametrize(
    ("kind", "cells", "message"),
    [
        ("number", ["5", "", "n/a"], transcribed("4", "'v'", "n/a")),
        (
            "number",
            ["1,5", "1.5"],
            transcribed("3", "'v'", "1.5", "1,5"),
        ),
        (
            "number",
            ["1,234"],
            transcribed("2", "'v'", "1,234"),
        ),
        ("decimal_point", ["1,50"], transcribed("1,50", "point")),
        ("number", ["nan"], transcribed("nan")),
        ("number", ["1_000"], transcribed("1_000")),
        ("number", ["5 kg", "900 g"], transcribed("900 g", "5 kg")),
        ("number", ["5 kg", "900"], transcribed("900", "5 kg")),
        ("number", ["$5", "7 €"], transcribed("7 €", "'$5'")),
        ("number", ["about 5"], transcribed("5'")),
        ("number", ["0x10"], transcribed("0x10")),
        ("number", ["31.01.2026"], transcribed("31.01.2026")),
        ("number", ["2026-01-31"], transcribed("2026-01-31")),
        ("number", ["(5"], transcribed("'(5'")),
        ("number", ["12:30"], transcribed("12:30")),
        ("boolean", ["maybe"], transcribed("maybe")),
        ("date", ["01/02/2026"], transcribed()),
        ("date", ["31/01/2026", "1/31/2026"], transcribed("3")),
        ("date", ["31.02.2026"], transcribed("31.02.2026")),
        ("date", ["31.01.26"], transcribed("31.01.26")),
        ("date", ["2026-01-31 25:00"], transcribed()),
        ("date", ["31 Foo 2026"], transcribed("31 Foo 2026")),
        ("date", ["soon"], transcribed("soon")),
        ("date", ["5"], transcribed("'5'")),
        ("month_first", ["31/01/2026"], transcribed("31/01/2026")),
    ],
)
def test_a_cell_that_does_not_match_its_declared_type_is_an_error(
    kind: str, cells: list[str], message: Transcribed
) -> None:
    with pytest.raises(InvalidTable, check=message):
        read("k;v\n" + "".join(f"k;{cell}\n" for cell in cells), types={"v": kind})
