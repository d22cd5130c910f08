"""Tests that DuckDB reads exactly the rows that the ingester's Parquet writer was given."""

from __future__ import annotations

import random
from contextlib import closing
from typing import get_args, get_type_hints

import pytest
from msgspec.structs import astuple

from node.features.analytics.process.engine import connect
from node.features.analytics.schema import EXECUTIONS, STEPS, WAITS, ExecutionRow, StepRow, WaitRow
from node.features.analytics.store.parquet_writer import ParquetWriter

SCALARS = {
    "BOOLEAN": [False, True],
    "BIGINT": [0, 1, -1, 2**63 - 1, -(2**63)],
    "TIMESTAMPTZ": [0, -1, 1_799_000_000_123_456],
    "DOUBLE": [0.0, 3, -1.5, 1e308],
    "VARCHAR": ["", "a", "é\0\N{ROCKET}", "long" * 100],
}


def value_of(sql_type, rng):
    size = rng.choice([0, 0, 1, 3])
    if sql_type.endswith("[]"):
        return [value_of(sql_type[:-2], rng) for _ in range(size)]
    if sql_type.startswith("MAP"):
        element = sql_type.removeprefix("MAP(VARCHAR, ")[:-1]
        return {key: value_of(element, rng) for key in rng.sample(SCALARS["VARCHAR"], size)}
    return rng.choice(SCALARS[sql_type])


def random_rows(table, row_type, count, rng):
    nullable = [type(None) in get_args(hint) for hint in get_type_hints(row_type).values()]
    return [
        row_type(
            *(
                None if is_nullable and rng.random() < 0.5 else value_of(column.type, rng)
                for column, is_nullable in zip(table.columns, nullable, strict=True)
            )
        )
        for _ in range(count)
    ]


@pytest.mark.parametrize(
    ("table", "row_type"),
    [(EXECUTIONS, ExecutionRow), (STEPS, StepRow), (WAITS, WaitRow)],
    ids=["executions", "steps", "waits"],
)
def test_rows_are_read_back_with_their_types_and_values(tmp_path, table, row_type):
    rng, writer, path = random.Random(1), ParquetWriter(table), tmp_path / "rows.parquet"
    pages = [random_rows(table, row_type, count, rng) for count in (1, 1, 7, 8, 9, 150)]
    pages.append(pages[0] * 2100)  # Constant columns, and more rows than DuckDB reads at once.
    for page in pages:
        writer.add(page)
    writer.write(path)
    columns = ", ".join(
        f'epoch_us("{name}")' if kind == "TIMESTAMPTZ" else f'"{name}"' for name, kind, _ in table.columns
    )
    with closing(connect()) as connection:
        declared = ", ".join(f'NULL::{kind} AS "{name}"' for name, kind, _ in table.columns)
        expected = connection.execute(f"DESCRIBE SELECT {declared}").fetchall()
        assert connection.execute(f"DESCRIBE FROM '{path}'").fetchall() == expected
        found = connection.execute(f"SELECT {columns} FROM '{path}'").fetchall()
    assert found == [astuple(row) for page in pages for row in page]
