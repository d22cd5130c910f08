"""Tests that XES logs from other tools become rows, and that invalid input is rejected with its location."""

import gzip
import random
import re

import pytest

from node.errors import RequestInvalid, TooLarge
from node.features.analytics.exchange import limits, xes_import
from node.features.analytics.exchange.case_converter import CaseConverter
from node.features.analytics.exchange.xes_reader import XesReader
from node.features.analytics.schema import RowBatch
from tests.features.analytics.exchange_rig import REPAIRS, imported
from tests.transcripts import transcribed

pytestmark = [pytest.mark.also_in("analytics"), pytest.mark.needs("pm4py")]

TEXT = REPAIRS.read_text()
RETURN = "prüfen & return"


@pytest.fixture
def read(tmp_path):
    def read(content):
        (tmp_path / "log").write_bytes(content.encode() if isinstance(content, str) else content)
        cases, rows = CaseConverter("t", "log/x"), RowBatch()
        for trace in XesReader(tmp_path / "log").traces():
            cases.add(trace, rows)
        return rows, cases.notes

    return read


def event(name, time=None, transition=None, more=""):
    said = (("concept:name", name), ("time:timestamp", time), ("lifecycle:transition", transition))
    return f"<event>{''.join(f'''<string key='{k}' value='{v}'/>''' for k, v in said if v)}{more}</event>"


def trace(name, *events):
    named = f"<string key='concept:name' value='{name}'/>" if name else ""
    return f"<trace>{named}{''.join(events)}</trace>"


def log(*traces):
    return f"<log>{''.join(traces)}</log>"


def test_a_path_has_every_event_and_a_step_is_one_activity_instance(tmp_path, monkeypatch):
    monkeypatch.setattr(xes_import, "_EVENTS_PER_BATCH", 8)
    with imported(tmp_path, TEXT) as (converted, tables):
        assert (converted.part.executions, converted.events, converted.notes) == (4, 17, {})
        kinds = "duration_s, queued_s, waited_s, ran_s"
        assert tables.rows(
            f"SELECT id, path, figures['price'], {kinds} FROM executions WHERE number = 1"
        ) == [
            (
                "log/x/r1",
                ["receive", "repair", "repair", "wash", "wash", "repair", RETURN],
                80.5,
                7200,
                1200,
                2400,
                3600,
            )
        ]
        assert tables.rows("SELECT epoch(min(accepted_at)) FROM executions") == [(1317456000,)]
        steps = "SELECT step, status, node, ran_s, critical FROM steps WHERE execution_id = ? ORDER BY seq"
        assert tables.rows(steps, "log/x/r1") == [
            ("receive", "completed", "Zoë", 0, True),
            ("wash", "completed", "Zoë", 300, False),
            ("repair", "completed", "Ravi", 3600, True),
            (RETURN, "completed", "Zoë", 0, True),
        ]
        assert [row[1::2] for row in tables.rows(steps, "log/x/r4")[1:3]] == [
            ("failed", 600),
            ("completed", 3600),
        ]


def declared(encoding):
    return TEXT.replace("UTF-8", encoding)


FORMS = {
    "gzip": gzip.compress(TEXT.encode()),
    "mark": TEXT.encode("utf-8-sig"),
    "utf-16": declared("UTF-16").encode("utf-16"),
    "utf-16 that says utf-8": TEXT.encode("utf-16"),
    "utf-16 without a mark": declared("UTF-16").encode("utf-16-be"),
    "utf-8 that says utf-16": declared("utf-16").encode(),
    "latin-1": declared("ISO-8859-1").encode("latin-1"),
    "gb18030": declared("GB18030").encode("gb18030"),
    "empty lines, crlf": "\r\n\r\n" + TEXT.replace("\n", "\r\n"),
    "prefixes": re.sub(r"<(/?)(?=[a-z])", r"<\1x:", TEXT).replace("xmlns=", "xmlns:x="),
    "transitions by the global": TEXT.replace('<string key="lifecycle:transition" value="COMPLETE"/>', ""),
    "nested": TEXT.replace(
        "</event>", '<list key="l"><values><string key="concept:name" value="no"/></values></list></event>'
    ),
}


@pytest.mark.parametrize("form", FORMS)
def test_a_log_gives_the_same_rows_however_it_is_written(read, form):
    assert read(FORMS[form]) == read(TEXT)


@pytest.mark.parametrize(
    "time",
    [
        "2020-01-02T01:00:00+01:00",
        "2020-01-02T00:00:00.000000000Z",
        "2020-01-02 01:00:00+0100",
        "2020-01-02T01:00+01:00[Europe/Paris]",
        "2020-01-01T24:00:00z",
        "2020/01/02 00:00:00.000",
        "2020-01-02",
    ],
)
def test_times_are_read_as_tools_write_them(read, time):
    assert read(log(trace("c", event("a", time))))[0].executions[0].ended_at == 1577923200 * 10**6


def test_missing_or_repeated_values_are_replaced_and_counted(read):
    rows, notes = read(
        log(
            trace("c", event("a"), event("b", "2020-01-01T00:00:00"), event(None, "0001-01-01T00:00:00Z")),
            trace("empty"),
            trace("c#3", event("a")),
            trace("c", event("b", "2020-01-02T00:00:00Z"), event("a", "2020-01-01T00:00:00Z")),
            trace(None, f"<string key='long' value='{'x' * 201}'/>", event("a", "1950-01-01T00:00:00Z")),
        )
    )
    assert [(row.id, row.path, row.duration_s) for row in rows.executions] == [
        ("log/x/c", ["a", "b", "(without a name)"], 0),
        ("log/x/c#3", ["a"], 0),
        ("log/x/c#3#3", ["b", "a"], 86400),
        ("log/x/#4", ["a"], 0),
    ]
    once = (
        "empty_cases",
        "zoneless_times",
        "unnamed_events",
        "repeated_names",
        "unnamed_cases",
        "left_attributes",
    )
    assert notes == {"untimed_events": 3, **dict.fromkeys(once, 1)}


def test_time_categories_follow_the_critical_steps_and_add_up_for_any_events(read):
    chance = random.Random(1)
    transitions = [None, "schedule", "assign", "start", "start", "suspend", "complete", "withdraw", "unknown"]

    def time():
        return f"2020-01-01T00:00:{chance.randrange(20):02}.{chance.choice('05')}Z"

    def any_event():
        more = f"<date key='start_timestamp' value='{time()}'/>" if chance.random() < 0.2 else ""
        return event(chance.choice("ab"), time(), chance.choice(transitions), more)

    rows, _ = read(log(*(trace(n + 1, *(any_event() for _ in range(n % 9 + 1))) for n in range(300))))
    assert len(rows.executions) == 300
    for whole in rows.executions:
        steps = [row for row in rows.steps if row.execution_id == whole.id]
        assert [row.seq for row in steps] == list(range(1, whole.attempts + 1))
        assert whole.queued_s + whole.waited_s + whole.ran_s == whole.duration_s
        for kind in ("queued_s", "waited_s", "ran_s"):
            assert sum(getattr(row, kind) for row in steps if row.critical) == getattr(whole, kind)
            assert min(getattr(row, kind) for row in steps) >= 0
        assert all(
            row.queued_s + row.waited_s + row.ran_s == (row.ended_at - row.ready_at) / 1e6 for row in steps
        )


BAD = {
    "empty": (b" \n", transcribed()),
    "csv": (b"case,activity\n1,a\n", transcribed(1, "syntax error")),
    "truncated": (TEXT[:-30], transcribed()),
    "truncated gzip": (gzip.compress(TEXT.encode())[:-20], transcribed("gzip")),
    "zip": (b"PK\x03\x04", transcribed("ZIP")),
    "other root": ("<pnml/>", transcribed("<pnml>")),
    "doctype": (
        '<!DOCTYPE log [<!ENTITY a "b">]>' + log(trace("&a;", event("a"))),
        transcribed("<!DOCTYPE>"),
    ),
    "entity": (log(trace("&a;", event("a"))), transcribed("undefined entity")),
    "wrong encoding": (TEXT.encode("latin-1"), transcribed(19, "UTF-8")),
    "unknown encoding": (declared("zlib"), transcribed("zlib")),
    "bad time": (log("\n", trace("c", event("a", "01/02/2020"))), transcribed(2, "01/02/2020")),
    "long name": (log(trace("c", event("a" * 501))), transcribed("name_chars_max")),
}


@pytest.mark.parametrize(("content", "message"), BAD.values(), ids=BAD)
def test_input_that_is_not_a_log_is_rejected_with_the_reason(read, content, message):
    with pytest.raises(RequestInvalid, check=message):
        read(content)


def test_a_log_without_a_case_is_refused(tmp_path):
    with (
        pytest.raises(RequestInvalid, check=transcribed()),
        imported(tmp_path, log(event("a"))),
    ):
        pass


@pytest.mark.parametrize(
    ("limit", "needed"),
    [
        ("unpacked_bytes_max", len(TEXT.encode())),
        ("events_max", 17),
        ("cases_max", 4),
        ("events_of_case_max", 7),
    ],
)
def test_a_log_may_reach_each_limit_but_not_exceed_it(read, monkeypatch, limit, needed):
    monkeypatch.setattr(limits, limit, needed)
    read(FORMS["gzip"])
    monkeypatch.setattr(limits, limit, needed - 1)
    with pytest.raises(TooLarge, match=limit):
        read(FORMS["gzip"])


def test_elements_that_are_too_long_or_too_deep_are_refused(read, monkeypatch):
    monkeypatch.setattr(limits, "element_chars_max", 300_000)
    read(log(*[trace("c")] * 20_000))
    with pytest.raises(TooLarge, match="element_chars_max"):
        read(log(trace("c" * 700_000)))
    with pytest.raises(TooLarge, match="depth_max"):
        read("<log>" + "<list>" * 64)
