"""Tests audit streams in the replicated state, and the tracking of their positions."""

from __future__ import annotations

from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.coordinator.state.auth.target_versions import version_of
from node.coordinator.state.effects import CommandRefused
from node.features.audit.streams import state
from node.features.audit.streams.progress import StreamProgress, backlog_ranges_max
from node.features.audit.streams.state import (
    STREAMS,
    AuditStreamSpec,
    DeleteStream,
    PutStream,
    RecordStreamHealth,
    RecordStreamProgress,
)
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine


def put(name="siem", owner="", after=None):
    return PutStream(owner, name, AuditStreamSpec(to="https://siem"), "https://siem:443", after)


def refusal(machine, command):
    answer = machine.do(command).answers[-1]
    return answer.message if isinstance(answer, CommandRefused) else ""


def test_streams_are_limited_to_16_for_the_cluster_4_per_tenant_and_128_for_all_tenants():
    machine = Machine()
    assert not any(refusal(machine, put(f"s{n}")) for n in range(16))
    assert refusal(machine, put()) == transcribed("16")
    assert not any(refusal(machine, put(f"s{n}", "shop")) for n in range(4))
    assert refusal(machine, put(owner="shop")) == transcribed("4")
    assert not refusal(machine, put("s0", "shop")), "one that is there may be changed"
    assert not any(refusal(machine, put(owner=f"t{n}")) for n in range(state.all_tenant_streams_max - 4))
    assert refusal(machine, put(owner="last")) == transcribed()


def test_an_update_retains_the_position_and_a_restarted_stream_ignores_stale_progress():
    machine = Machine()
    machine.state.audit.number = 10
    machine.do(put())
    streams = STREAMS.of(machine.state)
    move = RecordStreamProgress("", "siem", streams["", "siem"].run, StreamProgress(10, 12, b"h"))
    machine.do(move, put())
    assert streams["", "siem"].progress.up_to == 12
    machine.do(put(after=3), move)
    assert (streams["", "siem"].progress.owed, streams["", "siem"].progress.up_to) == (((4, 10),), 10)
    machine.state.audit.number = 20
    machine.do(DeleteStream("", "siem"), move, put(), move)
    assert streams["", "siem"].progress.up_to == 20


def test_an_outage_and_a_recovery_are_each_recorded_once():
    machine = Machine()
    machine.do(put())
    down = RecordStreamHealth("", "siem", 5.0, "away")
    notes = [down, down, replace(down, since=0.0), replace(down, since=0.0)]
    assert [bool(refusal(machine, note)) for note in notes] == [False, True, False, True]


@given(st.lists(st.tuples(st.sampled_from(["ahead", "new", "owed"]), st.integers(0, 9)), max_size=120))
def test_each_record_is_either_processed_once_or_in_the_backlog(steps):
    progress, dealt = StreamProgress(0, 0, b""), []
    for what, count in steps:
        if what == "ahead":
            progress = progress.skip_to(progress.up_to + count, b"")
        elif what == "new":
            dealt += range(progress.up_to + 1, progress.up_to + count + 1)
            progress = progress.advance_to(progress.up_to + count, b"")
        elif progress.owed:
            first, last = progress.owed[0]
            dealt += range(first, min(last, first + count - 1) + 1)
            progress = progress.advance_backlog_to(first + count - 1)
        owed = [number for first, last in progress.owed for number in range(first, last + 1)]
        assert sorted(dealt + owed) == list(range(1, progress.up_to + 1))
        assert progress.lag(progress.up_to) == len(owed)
        assert progress.complete_up_to == min(owed, default=progress.up_to + 1) - 1


def test_with_a_full_backlog_a_stream_goes_on_in_order():
    progress = StreamProgress(0, 0, b"")
    for _ in range(backlog_ranges_max):
        progress = progress.advance_to(progress.up_to + 1, b"").skip_to(progress.up_to + 5, b"")
    progress = progress.advance_to(progress.up_to + 1, b"")
    assert len(progress.owed) == backlog_ranges_max
    assert progress.skip_to(1000, b"") == progress


def test_a_change_request_is_invalidated_by_an_update_but_not_by_progress():
    machine = Machine()
    machine.do(put())
    request = SimpleNamespace(row=("audit_streams", "siem"), thing="")
    before = version_of(machine.state, "default", request)
    machine.do(RecordStreamProgress("", "siem", 0, StreamProgress(0, 5, b"h")))
    assert version_of(machine.state, "default", request) == before
    machine.do(put())
    assert version_of(machine.state, "default", request) != before
