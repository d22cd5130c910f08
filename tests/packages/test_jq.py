"""The step `jq.run`, with the real library in its own process."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import pytest

from tests.transcripts import transcribed
from thaiyyal import StepFailed
from thaiyyal.testing import run_step
from thaiyyal_jq import run


async def failure(program, **fields):
    with pytest.raises(StepFailed) as raised:
        await run_step(run, program=program, **fields)
    assert not raised.value.retryable
    return raised.value


@pytest.mark.parametrize(
    ("program", "fields", "result"),
    [
        ("map(. * $by) | add", {"variables": {"by": 10}}, 30),
        ("def twice: . * 2; .[1] | twice # a comment", {}, 4),
        (".[]", {}, [1, 2]),
        ("empty", {}, None),
        (".[0]", {"all": True}, [1]),
        ("empty", {"all": True}, []),
        (".", {"input": "written"}, "written"),
        (".", {"input": None}, None),
        (".", {"input": "ก\n\u2028😀"}, "ก\n\u2028😀"),
        (".", {"input": datetime(2026, 1, 31, tzinfo=UTC)}, "2026-01-31T00:00:00+00:00"),
    ],
)
async def test_a_program_gives_its_outputs(program, fields, result):
    assert await run_step(run, [1, 2], program=program, **fields) == result


async def test_whole_numbers_stay_whole():
    found = await run_step(run, 2**70 + 1, program="[., $n, 6 / 2, 1.5]", variables={"n": 2**53 + 1})
    assert [repr(each) for each in found] == [str(2**70 + 1), str(2**53 + 1), "3", "1.5"]


@pytest.mark.parametrize(
    ("program", "code", "text"),
    [
        (".a |\n nosuch", "invalid_data", transcribed("line 2, column 2", "nosuch/0")),
        (".a |", "invalid_data", transcribed()),
        ("1) as $x | 2, (3", "invalid_data", transcribed()),
        ('1 + "a"', "expression", transcribed("cannot be added")),
        ('"stop" | halt_error', "expression", transcribed("stop")),
        ("1e1000", "expression", transcribed()),
        ('repeat("x" * 100000)', "result_too_large", transcribed("8 MiB")),
    ],
)
async def test_a_failure_says_what_is_wrong(program, code, text):
    failed = await failure(program)
    assert (failed.code, failed.message) == (code, text)


async def test_a_program_sees_no_environment_and_no_files(tmp_path):
    assert await run_step(run, program="[env, $ENV, input_filename, [inputs]]") == [{}, {}, None, []]
    (tmp_path / "kept.json").write_text("1")
    (tmp_path / "kept.jq").write_text("def f: 1;")
    where = f'{{search: "{tmp_path}"}}'
    for program in (f'import "kept" as $k {where}; $k', f'include "kept" {where}; f', '"kept" | modulemeta'):
        assert (await failure(program)).message == transcribed()


async def test_an_endless_program_is_stopped_while_others_continue():
    failed, other = await asyncio.gather(
        failure("last(repeat(1))", time_limit=0.2), run_step(run, program="1")
    )
    assert (failed.code, "0.2 s" in failed.message, other) == ("limit_exceeded", True, 1)
    assert (await failure('"x" * 1500000000')).code == "limit_exceeded"
    assert await run_step(run, program="2") == 2


async def test_wrong_fields_are_refused():
    assert (await failure(".", variables={"a | env": 1})).message == transcribed("a | env")
    assert "time_limit" in (await failure(".", time_limit=301)).message
