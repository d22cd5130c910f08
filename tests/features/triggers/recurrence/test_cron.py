"""Tests which cron expressions are accepted, and what the errors suggest instead."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.features.triggers.recurrence import Watermark, WhenInvalid, check_has_future_time, parse_rule
from tests.transcripts import Transcribed, transcribed


def due(cron: str, start: str = "2027-01-01T00:00", count: int = 3) -> list[str]:
    """Return the first scheduled times after `start`, in UTC."""
    rule, mark, found = parse_rule({"cron": cron}), Watermark(start), []
    for _ in range(count):
        after = rule.after(mark)
        assert after is not None
        mark = after[0]
        found.append(mark.local)
    return found


def refusal(cron: object) -> str:
    with pytest.raises(WhenInvalid) as refused:
        parse_rule({"cron": cron})
    assert refused.value.path == "when.cron"
    return str(refused.value)


@pytest.mark.parametrize(
    ("cron", "times"),
    [
        ("30 2 * * *", ["2027-01-01T02:30", "2027-01-02T02:30", "2027-01-03T02:30"]),
        ("0 0 L * *", ["2027-01-31T00:00", "2027-02-28T00:00", "2027-03-31T00:00"]),
        ("0 0 LW * *", ["2027-01-29T00:00", "2027-02-26T00:00", "2027-03-31T00:00"]),
        ("0 9 * * 5L", ["2027-01-29T09:00", "2027-02-26T09:00", "2027-03-26T09:00"]),
        ("0 9 * * FRI#2", ["2027-01-08T09:00", "2027-02-12T09:00", "2027-03-12T09:00"]),
        ("0 0 29 2 *", ["2028-02-29T00:00", "2032-02-29T00:00", "2036-02-29T00:00"]),
        ("0 0 13 * FRI", ["2027-01-08T00:00", "2027-01-13T00:00", "2027-01-15T00:00"]),
        ("0 0 * * FRI-MON", ["2027-01-02T00:00", "2027-01-03T00:00", "2027-01-04T00:00"]),
        ("0 0 * * MON-SUN", ["2027-01-02T00:00", "2027-01-03T00:00", "2027-01-04T00:00"]),
        ("0 22-2/2 * * *", ["2027-01-01T02:00", "2027-01-01T22:00", "2027-01-02T00:00"]),
        ("0 0 1 NOV-FEB *", ["2027-02-01T00:00", "2027-11-01T00:00", "2027-12-01T00:00"]),
        ("@hourly", ["2027-01-01T01:00", "2027-01-01T02:00", "2027-01-01T03:00"]),
        ("@Daily", ["2027-01-02T00:00", "2027-01-03T00:00", "2027-01-04T00:00"]),
        ("@midnight", ["2027-01-02T00:00", "2027-01-03T00:00", "2027-01-04T00:00"]),
        ("@weekly", ["2027-01-03T00:00", "2027-01-10T00:00", "2027-01-17T00:00"]),
        ("@monthly", ["2027-02-01T00:00", "2027-03-01T00:00", "2027-04-01T00:00"]),
        ("@yearly", ["2028-01-01T00:00", "2029-01-01T00:00", "2030-01-01T00:00"]),
        ("@annually", ["2028-01-01T00:00", "2029-01-01T00:00", "2030-01-01T00:00"]),
    ],
)
def test_expressions_mean_what_they_mean_in_a_crontab(cron: str, times: list[str]) -> None:
    assert due(cron) == times


@pytest.mark.parametrize(
    "pasted",
    [
        "\t30  2 * * mon-fri ",
        "30\u00a02\u00a0*\u202f* MON\u2013FRI",
        "“30 2 * * MON-FRI”",
        "30 2 * * Monday - Friday",
        "30 2 ∗ ∗ MON,\u200bTUE, WED, THU ,FRI",
        "`30 2 * * 1-5`",
        "３０ ２ * * 1-5",
    ],
)
def test_an_expression_is_read_as_it_is_pasted(pasted: str) -> None:
    assert due(pasted) == due("30 2 * * 1-5")


@pytest.mark.parametrize(
    ("cron", "text"),
    [
        ("0 25 * * *", transcribed(0, 23, 25)),
        ("0 24 * * *", transcribed()),
        ("0 0 31 feb *", transcribed("feb", "31")),
        ("0 0 30 2 *", transcribed("2", "30")),
        ("0 0 * MON *", transcribed(1, 12, "JAN", "DEC", "MON")),
        ("0 0 15W * *", transcribed("15W")),
        ("0 0 * * L", transcribed()),
        ("*/90 * * * *", transcribed('{"every": "90m"}')),
        ("*/0 * * * *", transcribed()),
        ("H 2 * * *", transcribed("Jenkins")),
        ("0 2 * *", transcribed("4")),
        ("2 o'clock", transcribed()),
        ("", transcribed()),
        ("0 " * 300, transcribed("500")),
        (5, transcribed("5")),
        (["0 2 * * *"], transcribed()),
        ("@reboot", transcribed()),
        ("@fortnightly", transcribed("@hourly, @daily")),
        ("@every 90m", transcribed('"90m"}')),
        ("every day at 2", transcribed()),
        ("rate(5 minutes)", transcribed('"5')),
        ("CRON_TZ=Asia/Tokyo 0 2 * * *", transcribed('"zone": "Asia/Tokyo"')),
        ("0 2 * * * root /usr/bin/backup --all", transcribed("0 2 * * *")),
    ],
)
def test_an_invalid_expression_is_explained(cron: object, text: Transcribed) -> None:
    assert refusal(cron) == text


@pytest.mark.parametrize(
    ("foreign", "write"),
    [
        ("0 0 2 * * ?", '"0 2 * * *"'),
        ("0 0/15 9-17 ? * MON-FRI", '"0/15 9-17 * * MON-FRI"'),
        ("0 0 2 * * 1-5", '"0 2 * * MON-FRI"'),  # Azure and node-cron: no question mark
        ("0 0 2 ? * 2-6 *", '"0 2 * * MON-FRI"'),  # Quartz: has a year
        ("cron(0 2 ? * 2-6 *)", '"0 2 * * MON-FRI"'),  # AWS
        ("0 2 ? * 2-6 *", '"0 2 * * MON-FRI"'),
        ("0 0 2 ? * L *", '"0 2 * * SAT"'),
        ("0 0 2 ? * 6L *", '"0 2 * * FRIL"'),
        ("0 0 2 ? * 2#1 *", '"0 2 * * MON#1"'),
        ("0 0 2 ? * 2/2 *", '"0 2 * * MON-SAT/2"'),
        (
            "0 0 2 ? * 2-6",
            '"0 2 * * MON-FRI" "0 2 * * TUE-SAT"',
        ),
    ],
)
def test_expressions_of_other_tools_are_translated(foreign: str, write: str) -> None:
    assert refusal(foreign) == transcribed(*write.split('"')[1::2])
    due(write.split('"')[1])


@pytest.mark.parametrize(
    ("foreign", "text"),
    [
        (
            "30 0 2 * * *",
            transcribed("30", "0 2 * * *"),
        ),
        ("0 0 2 ? * MON 2027", transcribed("2027")),
        ("0 0 2 13 * FRI", transcribed()),
        ("0 0 2 L-3 * ?", transcribed("L-3")),
    ],
)
def test_an_expression_that_five_fields_cannot_represent_is_explained(
    foreign: str, text: Transcribed
) -> None:
    assert refusal(foreign) == text


def test_a_rule_that_does_not_come_within_ten_years_is_refused() -> None:
    now = datetime.fromisoformat("2027-03-01T00:00Z").timestamp()
    check_has_future_time(parse_rule({"cron": "0 0 29 2 *"}), now)
    for never in (
        "0 0 */31 * MON#5",
        "0 0 */29 2 MON",
    ):  # the fifth Monday is never the first; the next in 2038
        with pytest.raises(WhenInvalid, check=transcribed()):
            check_has_future_time(parse_rule({"cron": never}), now)


@given(st.one_of(st.text(max_size=40), st.text("0123456789*/,-#LW? MONFRIJANH@", max_size=30)))
def test_any_text_is_read_or_refused(text: str) -> None:
    with suppress(WhenInvalid):
        parse_rule({"cron": text}).after(Watermark("2027-01-01T00:00"))
