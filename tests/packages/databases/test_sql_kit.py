"""Tests the parts of the SQL packages that need no database."""

from __future__ import annotations

import tracemalloc
from unittest.mock import AsyncMock

import pytest

from tests.packages.failures import failing
from thaiyyal_kit import pools
from thaiyyal_kit.sql.json_values import dump_json, load_json


@pytest.mark.parametrize(
    "text",
    [
        "null",
        '"123"',
        r'"\ud800"',
        "[null,123456789012345678901234567890]",
        '{"$json":"null"}',
        r'[{"$json":"{\"$json\":\"1e-400\"}"},"{\"$json\":\"1e-400\"}"]',
    ],
)
def test_json_is_written_as_it_was_read(text):
    assert dump_json(load_json(text)) == text


@pytest.mark.parametrize("text", ['"123"', '"[1]"', "[1e-400]", "1e1000", '{"n":0.12345678901234567890}'])
def test_a_value_that_was_read_as_a_wrapper_is_not_written(text):
    with failing("value_refused", "as text"):
        dump_json(load_json(text, wrap_strings=True))


@pytest.mark.parametrize("hidden", ['"admin"', "true", "7", '1e-400,"role":"admin"', "{}", "null"])
def test_a_wrapper_in_untrusted_data_cannot_hide_other_json(hidden):
    assert dump_json({"role": {"$json": hidden}}).startswith('{"role":{"$json":')


def test_a_long_wrapper_in_untrusted_data_needs_little_memory():
    value = {"$json": "a\n" * 50_000}
    tracemalloc.start()
    try:
        dump_json(value)
        assert tracemalloc.get_traced_memory()[1] < 2_000_000
    finally:
        tracemalloc.stop()


def new_pool() -> pools.Sessions:
    async def connect():
        return AsyncMock(is_alive=lambda: True)

    return pools.Sessions(connect, 2)


async def test_a_session_that_was_busy_during_a_failover_is_not_reused():
    pool = new_pool()
    busy = await pool.take()
    await pool.drop_idle()
    await pool.give_back(busy, is_clean=True)
    assert await pool.take() is not busy
    busy.close.assert_awaited_once()


@pytest.mark.parametrize(("age_s_max", "is_reused"), [(300, True), (0, False)])
async def test_a_session_is_replaced_at_its_maximum_age(monkeypatch, age_s_max, is_reused):
    monkeypatch.setattr(pools, "age_s_max", age_s_max)
    pool = new_pool()
    first = await pool.take()
    await pool.give_back(first, is_clean=True)
    assert (await pool.take() is first) == is_reused
