"""Tests for tables whose first row is not the header, and for headers that look like data."""

from __future__ import annotations

import pytest

from node.language.v2.formats.csv_reading import read_csv
from node.language.v2.formats.tables import InvalidTable, TableOptions
from tests.transcripts import transcribed

BOOKINGS = "02.05.2026;Bakery;-4,20\n03.05.2026;Garden shop;-18,75\n"


@pytest.mark.parametrize(
    ("text", "first"),
    [
        ("2026-05-02,Bakery,4.20\n2026-05-03,Shop,18.75\n", ["2026-05-02", "Bakery", 4.2]),
        ("2026-05-02,Bakery,4.20\n", ["2026-05-02", "Bakery", 4.2]),
        (BOOKINGS, ["02.05.2026", "Bakery", -4.2]),
        ("Bakery;-4,20;;\nShop;-18,75;;\nRefund;;6,10;\n", ["Bakery", -4.2, "", ""]),
        ("Bakery\t4,20 €\nShop\t18,75 €\n", ["Bakery", "4,20 €"]),
        ("Ann,1990\nBob,1985\n", ["Ann", 1990]),
        ("Ann,ann@example.com\nBob,bob@example.com\n", ["Ann", "ann@example.com"]),
        ("Tea,n/a,5\nRice,2,7\n", ["Tea", "n/a", 5]),
        ("1,2,3\n4,5,6\n", [1, 2, 3]),
        ("7\n8\n", [7]),
        ("1,Ann,2\n2,Bob,7\n", [1, "Ann", 2]),
    ],
)
def test_a_first_row_of_data_is_not_taken_as_the_header(text: str, first: list[object]) -> None:
    with pytest.raises(InvalidTable, check=transcribed('"header": 0', '"header": 1')):
        read_csv(text, TableOptions())
    rows = read_csv(text, TableOptions(header=0))
    assert (list(rows[0].values()), len(rows)) == (first, text.count("\n"))


@pytest.mark.parametrize(
    "text",
    [
        "country,2024,2025\nDE,83.5,84\nTH,71,72\n",
        "2023,2024\n5,7\n",
        "region,202511,202512,202601\nNorth,1,2,4\n",
        ",0,1\n0,Ann,5\n",
        "Ann,Berlin\nBob,Paris\nCy,Rome\n",
        "Name,Type\nName,string\nAge,integer\n",
        "iso2,country\nnone,Atlantis\n",
        "country,2024,2025\n",
        "item,2026-01-01,2026-02-01\nTea,5,7\n",
        "item,1st,10 kg\nTea,5,7\n",
        "name,qty\nTea,5\n\nRice,unknown\nSalt,4\nOil,5\n",
    ],
)
def test_an_unambiguous_header_needs_no_option(text: str) -> None:
    assert read_csv(text, TableOptions()) == read_csv(text, TableOptions(header=1))


@pytest.mark.parametrize(
    "text",
    [
        "Rent,2000\nFood,300\nBus,50\n",
        "0,1,2\nAnn,5,x\n",
        "name,0\nAnn,5\nBob,3\n",
        "model,36,38,39\nboot,5,0,7\n",
        "team,51,52,1,2\nA,4,5,9,1\n",
        "metric,25%,50%,75%\nage,20,30,40\n",
        "product,10,50,200\nbolt,0.20,0.15,0.12\n",
        ",404,200\nhome,5,7\n",
        "2026-05-01,North,South\n2026-05-02,5,7\n",
        "Tea,unknown,5\nRice,2,7\n",
        "SKU-001,Tea\nSKU-002,Rice\n",
    ],
)
def test_a_first_row_that_could_be_data_or_names_needs_the_header_option(text: str) -> None:
    with pytest.raises(InvalidTable, match=r'"header": 0 .* "header": 1 '):
        read_csv(text, TableOptions())
    assert [len(read_csv(text, TableOptions(header))) - text.count("\n") for header in (0, 1)] == [0, -1]


def test_types_that_name_a_column_confirm_the_header() -> None:
    assert read_csv("page,404\nhome,5\n", TableOptions(types={"404": "text"})) == [
        {"page": "home", "404": "5"}
    ]


@pytest.mark.parametrize(
    ("preamble", "header"),
    [
        ('"Account";"Club cash"\n\n"Balance:";"1.204,50"\n\n', 5),
        ("Account;Club cash;\nBalance;1.204,50;\n;;\n", 4),
        ("Account;1234\n", 2),
        ("Statement\n\nAccount;Club cash\n\n", 5),
    ],
)
def test_name_and_value_rows_above_the_header_are_reported(preamble: str, header: int) -> None:
    text = f"{preamble}Day;Payee;Amount\n{BOOKINGS}"
    with pytest.raises(InvalidTable, check=transcribed(f'"header": {header}')):
        read_csv(text, TableOptions())
    assert [row["Amount"] for row in read_csv(text, TableOptions(header=header))] == [-4.2, -18.75]


def test_name_and_value_rows_above_two_columns_are_reported() -> None:
    with pytest.raises(InvalidTable, check=transcribed('"header": 3')):
        read_csv("Account,Club cash\n\nDay,Amount\n2026-05-02,4.20\n", TableOptions())


def test_decimal_commas_are_not_taken_as_the_delimiter() -> None:
    assert read_csv("name;price, EUR\nTea;1,50\n", TableOptions()) == [{"name": "Tea", "price, EUR": 1.5}]
    rows = read_csv(f"Club, cash\nMay, 2026\n{BOOKINGS}", TableOptions(header=0, skip=[1, 2]))
    assert [row["column_3"] for row in rows] == [-4.2, -18.75]
    assert read_csv("id,tags\n1,5;x;y\n2,3;z;w\n", TableOptions())[0] == {"id": 1, "tags": "5;x;y"}
    assert read_csv("name,w|h,n\nbox,10|20,5\n", TableOptions()) == [{"name": "box", "w|h": "10|20", "n": 5}]
