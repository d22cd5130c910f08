"""Tests that logins and reads are recorded in the audit log without flooding it."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from node.api.audit.activity import LOGIN_RECORD_INTERVAL_S, TRACKED_MAX, CallerActivityRecorder
from node.authorization.caller import Caller
from node.coordinator.state.audit.audit_records import ReportedCall

ANN = Caller("token:1 (ann)", "shop", "admin", "token", "127.0.0.1", "r1")
READ = ReportedCall(ANN.as_logged(), "listAudit", "", "done")


def test_a_login_is_recorded_hourly_per_address_and_anonymous_callers_are_skipped():
    records: list[ReportedCall] = []
    presence = CallerActivityRecorder(records.append)
    for now, address in (
        (0.0, "a"),
        (1.0, "a"),
        (2.0, "b"),
        (LOGIN_RECORD_INTERVAL_S - 1, "a"),
        (LOGIN_RECORD_INTERVAL_S, "a"),
    ):
        presence.record_login(replace(ANN, address=address), now)
    presence.record_login(Caller("anonymous", "default", "admin", "none"), 0.0)
    assert [(each.action, each.caller.address) for each in records] == [("useLogin", each) for each in "aba"]


async def test_the_first_read_is_recorded_at_once_and_identical_reads_share_a_record():
    records: asyncio.Queue[ReportedCall] = asyncio.Queue()
    presence = CallerActivityRecorder(records.put_nowait, count_s=0.0)
    for _ in range(100):
        presence.record_read(READ)
    assert (records.get_nowait(), records.empty()) == (READ, True)
    counted = await records.get()
    assert (counted.count, counted.caller.request_id) == (99, "")
    presence.close()
    assert records.empty()


async def test_no_read_is_lost_when_there_are_too_many_readers_or_the_server_stops():
    records: list[ReportedCall] = []
    presence = CallerActivityRecorder(records.append)
    for number in range(TRACKED_MAX + 1):
        for _ in range(3):
            presence.record_read(replace(READ, target=str(number)))
    assert len(records) == 2 * TRACKED_MAX + 1
    presence.close()
    assert sum(each.count for each in records) == 3 * (TRACKED_MAX + 1)
