"""Many rows in one statement are written as they would be one by one."""

import sqlite3

import pytest

from node.coordinator.state.store.sqlite import insert_rows

PUT = "INSERT OR REPLACE INTO rows VALUES {}"


@pytest.fixture
def connection():
    connection = sqlite3.connect(":memory:", isolation_level=None)
    connection.execute("CREATE TABLE rows (key INTEGER PRIMARY KEY, value BLOB NOT NULL)")
    yield connection
    connection.close()


@pytest.mark.parametrize("count", [0, 1, 15, 16, 17, 128, 129, 1000])
def test_every_row_is_written_and_the_last_of_a_key_stays(connection, count):
    rows = [(at % 100, b"%d" % at) for at in range(count)]
    insert_rows(connection, PUT, rows, blob=1)
    assert dict(connection.execute("SELECT * FROM rows")) == dict(rows)


def test_a_big_row_has_a_statement_of_its_own_and_small_ones_share(connection):
    statements = []
    connection.set_trace_callback(statements.append)
    rows = [(at, b"x" * (600_000 if at == 16 else 1)) for at in range(16 + 1 + 128)]
    insert_rows(connection, PUT, rows, blob=1)
    assert [statement.count("(") for statement in statements] == [16, 1, 128]
    assert connection.execute("SELECT * FROM rows").fetchall() == rows


def test_wide_rows_stay_within_the_variable_limit_of_old_libraries(connection):
    connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 999)
    connection.execute("CREATE TABLE wide (a, b, c, d, e, f, g, h, i)")
    rows = [(at,) * 9 for at in range(300)]
    insert_rows(connection, "INSERT INTO wide VALUES {}", rows, blob=None)
    assert connection.execute("SELECT * FROM wide").fetchall() == rows
