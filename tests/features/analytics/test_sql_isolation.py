"""Tests that a query reads only its caller's rows and writes nothing. Each isolation layer is tested separately."""

from __future__ import annotations

import contextlib
import json
import re
from pathlib import Path

import duckdb
import pytest

from node.errors import RequestInvalid, TooLarge
from node.features.analytics import limits
from node.features.analytics.analytics_queries import Select
from node.features.analytics.process.engine import connect
from node.features.analytics.process.tables import AnalyticsViews
from node.features.analytics.schema import ExecutionRow, RowBatch
from tests.features.analytics.rig import write_parts
from tests.transcripts import transcribed

BLOCKED_BY_DUCKDB = [
    "FROM '{other}'",
    "FROM '{folder}/{other}'",
    'FROM "{other}"',
    "FROM read_parquet('{other}')",
    "FROM read_parquet('tables/acme/../beta/1970-01-01/{name}')",
    "FROM read_parquet('work/../{other}')",
    "FROM read_parquet('tables/*/*/*.executions.parquet')",
    "FROM read_parquet('tables/acme/../*/*/*.parquet')",
    "FROM read_parquet('file://{folder}/{other}')",
    "FROM read_parquet('/proc/self/cwd/{other}')",
    "FROM parquet_scan(['{own}', '{other}'])",
    "FROM parquet_metadata('{other}')",
    "FROM parquet_schema('{other}')",
    "FROM read_blob('{other}')",
    "FROM read_text('secret.csv')",
    "FROM read_csv('secret.csv')",
    "FROM secret.csv",
    "FROM glob('tables/*/*/*')",
    "FROM query('FROM ''{other}''')",
    "FROM query_table('{other}')",
    "SELECT (SELECT max(id) FROM '{other}')",
    "FROM executions WHERE id IN (FROM '{other}' SELECT id)",
    "SUMMARIZE FROM '{other}'",
    "DESCRIBE '{other}'",
    "SUMMARIZE '{other}'",
    "COPY executions TO 'out.csv'",
    "COPY executions TO '{other}'",
    "WITH x AS (COPY (SELECT 1) TO '{other}') SELECT 1",
    "ATTACH 'other.db'",
    "SET enable_external_access = true",
    "SET allowed_directories = ['.']",
]
"""Forbidden statements that DuckDB also rejects."""
ALLOWED_BY_DUCKDB = [
    "FROM '{own}'",
    "FROM read_blob('{own}')",
    "COPY executions TO '{own}'",
    "COPY executions TO 'work/out.csv'",
    "WITH x AS (COPY (SELECT 1) TO '{own}') SELECT 1",
    "WITH x AS MATERIALIZED (COPY (SELECT 1) TO 'work/x') FROM x",
    "SELECT 1; SELECT 2",
    "SELECT 1; COPY executions TO 'work/x'",
    "CREATE TABLE x AS SELECT 1",
    "DROP VIEW executions",
    "EXPLAIN ANALYZE FROM executions",
    "PRAGMA version",
    "CALL duckdb_settings()",
    "FROM duckdb_views",
    "FROM information_schema.views",
    "SELECT current_setting('allowed_paths')",
    "SELECT json_serialize_plan('FROM executions')",
    "SELECT stats(id) FROM executions",
    "FROM enable_logging(storage = 'file', storage_path = 'work/x')",
    "",
    "-- nothing",
]
"""Forbidden statements that DuckDB would allow."""


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    folder = tmp_path_factory.mktemp("analytics")
    whose = [("own", "acme", "order"), ("hidden", "acme", "salaries"), ("foreign", "beta", "order")]
    rows = [ExecutionRow(id, 1, *where, None, "run", "completed", 0, 1_500_000, 1.5) for id, *where in whose]
    (folder / "secret.csv").write_text("foreign\n")
    with contextlib.chdir(folder):
        own, other = write_parts(RowBatch(rows))
    names = {"own": own.path("executions"), "other": other.path("executions"), "folder": folder}
    return folder, own, names | {"name": other.file_name("executions")}


@contextlib.contextmanager
def tables_of_acme(place, workflows=None):
    folder, own, _ = place
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    with contextlib.chdir(folder), contextlib.closing(connect()) as connection:
        yield AnalyticsViews(connection, Path("work"), [own], now=0.0, workflows=workflows)
    assert {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()} == before


def rows_of(tables, sql, **more):
    return json.loads(Select(sql, **more).answer(tables).rows)


def test_sql_validation_rejects_every_forbidden_statement(place):
    with tables_of_acme(place) as tables:
        for sql in BLOCKED_BY_DUCKDB + ALLOWED_BY_DUCKDB:
            with pytest.raises(RequestInvalid) as refused:
                rows_of(tables, sql.format(**place[2]))
            # The message shortens a long path, so its end depends on the temporary folder.
            assert re.sub(r"'/[^']*'", "'<path>'", str(refused.value)) == transcribed()
        assert rows_of(tables, "SELECT id FROM executions ORDER BY 1") == [["hidden"], ["own"]]


def test_without_validation_the_connection_still_opens_no_file_of_another_tenant(place):
    with tables_of_acme(place) as tables:
        for sql in BLOCKED_BY_DUCKDB:
            with pytest.raises(duckdb.Error, match=r"Permission Error|locked|does not exist"):
                tables.rows(sql.format(**place[2]))


def test_no_condition_gets_to_see_a_row_of_a_hidden_workflow(place):
    with tables_of_acme(place, [("acme", "order")]) as tables:
        assert rows_of(tables, "SELECT id FROM executions") == [["own"]]
        for condition in (
            "CASE WHEN id = 'hidden' THEN error(id) ELSE true END",
            "id = 'own' OR id::INT = 1",
        ):
            assert rows_of(tables, f"SELECT id FROM executions WHERE {condition}") == [["own"]]
        assert rows_of(tables, "SELECT count(*), min(id), max(workflow) FROM executions") == [
            [1, "own", "order"]
        ]
    with tables_of_acme(place, []) as tables:
        assert rows_of(tables, "FROM executions") == []


@pytest.mark.parametrize(
    ("sql", "rows"),
    [
        (
            "select ended_at, ended_at - accepted_at from executions limit 1; -- why",
            [["1970-01-01T00:00:01.500000Z", 1.5]],
        ),
        ("WITH RECURSIVE n AS (SELECT 1 i UNION ALL SELECT i + 1 FROM n WHERE i < 2) FROM n", [[1], [2]]),
        ("FROM range(3) ORDER BY 1 DESC", [[2], [1], [0]]),
        (
            "SELECT 'nan'::DOUBLE a, 'NaN' a, ['-inf'::DOUBLE], NULL, MAP {'k': 1}",
            [[None, "NaN", [None], None, {"k": 1}]],
        ),
        ("SELECT sum(2000000000::INT) FROM range(3)", [[6_000_000_000]]),
        ("PIVOT (SELECT status FROM executions) ON status IN ('completed')", [[2]]),
        ("SHOW TABLES", [["executions"], ["steps"], ["waits"]]),
        ("SELECT column_name FROM (DESCRIBE waits) LIMIT 1", [["execution_id"]]),
    ],
)
def test_typical_queries_return_json(place, sql, rows):
    with tables_of_acme(place) as tables:
        assert rows_of(tables, sql) == rows


def test_a_refusal_names_its_limit_or_the_mistake(place):
    with tables_of_acme(place) as tables:
        assert len(rows_of(tables, f"FROM range({limits.answer_rows_max})")) == limits.answer_rows_max
        with pytest.raises(TooLarge, match="answer_rows_max"):
            rows_of(tables, "FROM range(1000000000000)")
        with pytest.raises(TooLarge, match="answer_bytes_max"):
            rows_of(tables, "SELECT repeat('x', 20000) FROM range(1000)")
        with pytest.raises(RequestInvalid, match=r'"duration" not found[^*]*duration_s'):
            rows_of(tables, "SELECT duration FROM executions")
        with pytest.raises(RequestInvalid, check=transcribed()):
            rows_of(tables, "PIVOT executions ON status")
        for sql in (
            "SELECT " + "(" * 20_000 + "1" + ")" * 20_000,
            "SELECT " + "1+" * 20_000 + "1",
            "SELECT '\0'x\0",
        ):
            with contextlib.suppress(RequestInvalid):
                rows_of(tables, sql)
