"""Tests of the wait helpers that the other tests use."""

from unittest.mock import AsyncMock, Mock

import pytest

from tests.waiting import eventually, until, wait_for_process


def test_eventually_retries_false_results_and_exceptions():
    assert eventually(Mock(side_effect=[None, OSError(), 7]), every_s=0) == 7


def test_eventually_reports_the_last_exception():
    with pytest.raises(AssertionError, match=r"a leader.*refused"):
        eventually(Mock(side_effect=OSError("refused")), what="a leader", timeout_s=0)


@pytest.mark.parametrize("check", [Mock, AsyncMock])
async def test_until_retries_only_false_results(check):
    assert await until(check(side_effect=[None, 7])) == 7
    with pytest.raises(KeyError):
        await until(check(side_effect=[KeyError(), 7]))
    with pytest.raises(AssertionError, match="a leader"):
        await until(check(return_value=False), what="a leader", timeout_s=0)


@pytest.mark.parametrize("status", [None, 0])
def test_wait_for_process_returns_the_result_even_after_an_exit(status):
    assert wait_for_process(Mock(poll=lambda: status), lambda: 7, log=str) == 7


@pytest.mark.parametrize(("status", "reason"), [(None, "Waited"), (3, "ended with 3")])
def test_wait_for_process_fails_with_the_log(status, reason):
    process = Mock(poll=lambda: status, returncode=status)
    with pytest.raises(AssertionError, match=f"{reason}.*\nthe log"):
        wait_for_process(process, Mock(side_effect=OSError()), log=lambda: "the log", timeout_s=0)
