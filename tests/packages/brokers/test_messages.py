"""Tests for the code that the message broker packages share."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import pytest

from tests.transcripts import transcribed
from thaiyyal import File, StepFailed
from thaiyyal_kit.brokers import Rounds
from thaiyyal_kit.messages import read_body, write_body


@pytest.mark.parametrize(
    ("body", "wanted", "value", "found", "has_problem"),
    [
        (b'{"id": 9007199254740993}', "auto", {"id": 2**53 + 1}, "json", False),
        (b'\xef\xbb\xbf[1e999, "\\ud83d\\ude00"]', "json", ["1e999", "😀"], "json", False),
        (b"12", "text", "12", "text", False),
        (b"12", "bytes", b"12", "bytes", False),
        (b"on", "auto", "on", "text", False),
        (b"\xff", "auto", b"\xff", "bytes", False),
        (None, "json", None, "none", False),
        (b"\xff", "text", b"\xff", "bytes", True),
        (b"", "json", "", "text", True),
        (b"NaN", "json", "NaN", "text", True),
        (b'"\\ud800"', "json", '"\\ud800"', "text", True),
        pytest.param(b"[" * 100_000, "json", "[" * 100_000, "text", True, id="deep"),
        pytest.param(b"1" * 1001, "json", "1" * 1001, "json", False, id="long"),
    ],
)
def test_every_body_is_read_as_something(body, wanted, value, found, has_problem):
    read = read_body(body, wanted)
    assert (read["value"], read["format"], bool(read["problem"])) == (value, found, has_problem)


def test_json_that_is_too_deep_stays_text():
    bodies = [b"[[]," + b'{"a":' * depth + b"1" + b"}" * depth + b"]" for depth in (63, 64)]
    assert [read_body(each, "auto")["format"] for each in bodies] == ["json", "text"]


def test_texts_and_files_are_sent_as_they_are_and_the_rest_as_json():
    assert write_body("é") == ("é".encode(), "text/plain")
    assert write_body("a", "json")[0] == b'"a"'
    assert write_body(File(b"\xff", "image/png")) == (b"\xff", "image/png")
    assert write_body([datetime(2026, 1, 2, tzinfo=UTC)])[0] == b'["2026-01-02T00:00:00+00:00"]'
    for value, wanted in (({}, "text"), (float("nan"), "auto")):
        with pytest.raises(StepFailed, match="value"):
            write_body(value, wanted)


async def test_a_round_serves_only_callers_that_arrived_before_it_started():
    requests, responses = asyncio.Queue(), asyncio.Queue()
    rounds = Rounds(lambda: requests.put_nowait(1) or responses.get())
    early = [rounds.next(), rounds.next()]
    await requests.get()
    late = rounds.next()
    responses.put_nowait(1)
    await asyncio.gather(*early, requests.get())
    assert not late.done()
    responses.put_nowait(1)
    await late
    assert requests.empty()


def test_json_with_too_many_values_is_delivered_as_text(monkeypatch):
    monkeypatch.setattr("thaiyyal_kit.messages.values_max", 3)
    found = [read_body(each, "auto") for each in (b"[1,2,3]", b'["\\",,,,"]', b"a,b,c,d,e", b" [1,2,3,4]")]
    assert [each["format"] for each in found] == ["json", "json", "text", "text"]
    assert [each["problem"] for each in found] == [None, None, None, transcribed(3)]
