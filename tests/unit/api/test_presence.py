"""Logins and reads are told to the audit log, and do not fill it."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from node.api.audit.activity import LOGIN_RECORD_INTERVAL_S, TRACKED_MAX, CallerActivityRecorder
from node.caller import Caller
from node.coordinator.state.audit.audit_records import ReportedCall

ANN = Caller("token:1 (ann)", "shop", "admin", "token", "127.0.0.1", "r1")
READ = ReportedCall(ANN.as_logged(), "listAudit", "", "done")


def test_a_caller_is_told_once_an_hour_from_each_address_and_nobody_is_not():
    told: list[ReportedCall] = []
    presence = CallerActivityRecorder(told.append)
    for now, address in (
        (0.0, "a"),
        (1.0, "a"),
        (2.0, "b"),
        (LOGIN_RECORD_INTERVAL_S - 1, "a"),
        (LOGIN_RECORD_INTERVAL_S, "a"),
    ):
        presence.record_login(replace(ANN, address=address), now)
    presence.record_login(Caller("anonymous", "default", "admin", "none"), 0.0)
    assert [(each.action, each.caller.address) for each in told] == [("useLogin", each) for each in "aba"]


async def test_the_first_read_is_told_at_once_and_equal_ones_share_a_record():
    told: asyncio.Queue[ReportedCall] = asyncio.Queue()
    presence = CallerActivityRecorder(told.put_nowait, count_s=0.0)
    for _ in range(100):
        presence.record_read(READ)
    assert (told.get_nowait(), told.empty()) == (READ, True)
    counted = await told.get()
    assert (counted.count, counted.caller.request_id) == (99, "")
    presence.close()
    assert told.empty()


async def test_no_read_is_lost_when_there_are_too_many_readers_or_the_server_stops():
    told: list[ReportedCall] = []
    presence = CallerActivityRecorder(told.append)
    for number in range(TRACKED_MAX + 1):
        for _ in range(3):
            presence.record_read(replace(READ, target=str(number)))
    assert len(told) == 2 * TRACKED_MAX + 1
    presence.close()
    assert sum(each.count for each in told) == 3 * (TRACKED_MAX + 1)
