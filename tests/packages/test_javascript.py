from __future__ import annotations

import asyncio
import os
import signal
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

import pytest
from py_mini_racer._context import Context

from tests.packages.failures import failing
from thaiyyal.testing import run_step
from thaiyyal_javascript import engine, engines, run


@pytest.fixture(scope="module", autouse=True)
def _no_process_stays():
    yield
    engines.end_idle()


async def test_the_input_field_overrides_the_step_input_even_when_null():
    assert await run_step(run, [1, 2], code="return input.map(n => n * 2)") == [2, 4]
    assert await run_step(run, 1, code="return [input]", input=None) == [None]
    assert await run_step(run, code="input") is None


async def test_files_dates_and_any_text_go_in_and_come_out():
    given = {"file": b"\x00\xff", "at": datetime(2026, 1, 31, tzinfo=UTC), "text": "த😀\0"}
    code = "return {...input, size: input.file.length, at: new Date(input.at), half: input.text[1]}"
    expected = given | {"size": 2, "at": "2026-01-31T00:00:00.000Z", "half": "\ufffd"}
    assert await run_step(run, given, code=code) == expected


@pytest.mark.parametrize("number", [1234567890123456789, -(2**53) - 1, 2**60, 10**30 + 1])
async def test_an_integer_that_javascript_would_round_is_refused(number):
    with failing("invalid_data", "as a string"):
        await run_step(run, {"rows": [{"id": number}]}, code="return 1")


async def test_numbers_that_javascript_preserves_are_accepted():
    given = [2**53 - 1, 1_767_225_600_123_000_000, 0.1234567890123456, 1e300, "1234567890123456789"]
    assert await run_step(run, given, code="return input") == given


async def test_a_script_may_wait_and_what_it_logs_is_printed(capsys):
    code = "await new Promise(go => setTimeout(go, 0)); console.log('n', {a: 1}); return 7 // the end"
    assert await run_step(run, code=code) == 7
    assert capsys.readouterr().out == 'n {"a":1}\n'


async def test_a_script_is_isolated_from_earlier_scripts_and_from_the_host():
    await run_step(run, code="globalThis.left = 1; Array.prototype.left = 2")
    names = ["left", "[].left", "require", "process", "fetch", "XMLHttpRequest", "read", "WebAssembly"]
    code = f"return [{', '.join(f'typeof {name}' for name in names)}]"
    assert set(await run_step(run, code=code)) == {"undefined"}


@pytest.mark.parametrize(
    "leftover",
    [
        "Object.prototype.outcome = Promise.prototype.then = JSON.stringify = null",
        "setTimeout(() => { for (;;); }, 300)",
        "/(secret)/.test('secret')",
    ],
)
async def test_a_script_leaves_nothing_for_the_next_one_in_its_process(leftover):
    code = "await new Promise(go => setTimeout(go, 400)); return [RegExp.$1, typeof {}.outcome]"
    assert await run_step(run, code=f"{leftover}; return 1") == 1
    process = engines._idle[-1].process
    assert await run_step(run, code=code) == ["", "undefined"]
    assert engines._idle[-1].process is process


async def test_a_script_does_not_rebuild_the_heap_that_isolates_share():
    """Rebuilding V8's read-only heap causes more than 100 page faults."""
    await run_step(run, code="")
    stat = Path(f"/proc/{engines._idle[-1].process.pid}/stat")
    faults = []
    for _ in range(20):
        await run_step(run, code="")
        faults.append(int(stat.read_text().rpartition(")")[2].split()[7]))
    assert min(after - before for before, after in pairwise(faults)) < 80


async def test_a_script_that_sets_no_timer_runs_without_the_costly_calls_into_v8(monkeypatch):
    monkeypatch.delattr(Context, "await_promise")
    monkeypatch.delattr(Context, "call_function")
    request = {"code": "return await input + 1", "input": "1", "mark": "ab", "result_bytes_max": 9}
    assert await engine._answer(request) == {"result": "2", "lines": []}


@pytest.mark.parametrize(
    ("code", "error", "text"),
    [
        ("let a = 1;\n\nreturn a.b.c", "script_failed", "^line 3: TypeError: Cannot read"),
        ("function f() {\n throw new Error('no') }\nf()", "script_failed", "^line 2: Error: no$"),
        ("\nJSON.parse('{')", "script_failed", "^line 2: SyntaxError"),
        ("throw {a: 1}", "script_failed", '^{"a":1}$'),
        ("const f = () => f(); f()", "script_failed", "^line 1: RangeError"),
        ("const a = {}; a.a = a; return a", "script_failed", "circular"),
        ("return {total: 'n/a' * 2}", "script_failed", '"total" of the result is NaN'),
        ("return 1 / 0", "script_failed", "^the result is Infinity"),
        ("return [new Date('soon')]", "script_failed", "invalid Date"),
        ("return {tags: new Set([1])}", "script_failed", "Array.from"),
        ("return new Map([[1, 2]])", "script_failed", "Object.fromEntries"),
        ("return Number('1234567890123456789')", "script_failed", "rounded"),
        ("let a;\nlet b = ;", "invalid_data", "line 2: SyntaxError"),
        ("if (input) {", "invalid_data", "line 1: SyntaxError"),
        ("return 'x'.repeat(9 << 20)", "result_too_large", "8 MiB"),
    ],
)
async def test_an_error_says_what_is_wrong_and_where(code, error, text):
    with failing(error, text):
        await run_step(run, code=code)


@pytest.mark.parametrize("code", ["for (;;);", "await new Promise(() => {})"])
async def test_a_script_that_overruns_loses_its_process_while_others_go_on(code):
    await run_step(run, code="")
    process = engines._idle[-1].process
    endless = asyncio.ensure_future(run_step(run, code=code, time_limit=0.5))
    await asyncio.sleep(0)
    assert await run_step(run, code="return 1") == 1
    with failing("script_overran", "0.5 s"):
        await endless
    with pytest.raises(ProcessLookupError):
        os.kill(process.pid, 0)


async def test_a_process_is_used_again_however_much_memory_its_host_has():
    engines.end_idle()
    taken = b"x" * (256 << 20)
    assert await run_step(run, len(taken), code="return input") == len(taken)
    assert len(engines._idle) == 1


async def test_ctrl_c_does_not_fail_a_later_script():
    await run_step(run, code="")
    engines._idle[-1].process.send_signal(signal.SIGINT)
    assert await run_step(run, code="await new Promise(go => setTimeout(go, 50)); return 1") == 1


async def test_a_cancelled_script_loses_its_process():
    await run_step(run, code="")
    process = engines._idle[-1].process
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.1):
            await run_step(run, code="for (;;);")
    assert process.returncode == -9


@pytest.mark.parametrize("more", ["new Array(4e6).fill(0.5)", "new Uint8Array(1e8)"])
async def test_a_script_that_wants_too_much_memory_fails_alone(more):
    with failing("script_overran", "512 MiB"):
        await run_step(run, code=f"const all = []; while (all.length < 40) all.push({more})", time_limit=120)
    assert await run_step(run, code="return 1") == 1


async def test_more_scripts_than_processes_wait_their_turn():
    scripts = [run_step(run, n, code="return input") for n in range(12)]
    assert await asyncio.gather(*scripts) == list(range(12))
    assert len(engines._idle) <= engines.engines_max


@pytest.mark.parametrize("seconds", [0, 301])
async def test_a_time_limit_out_of_range_is_refused(seconds):
    with failing("invalid_data", "time_limit"):
        await run_step(run, code="", time_limit=seconds)
