from __future__ import annotations

from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.state.audit.audit_records import ReportedCall
from node.features.audit.log.call_buffer import KINDS_MAX, SINGLE_BURST, AuditCallBuffer


def refusal(subject: str = "ann", target: str = "x") -> ReportedCall:
    return ReportedCall(
        Caller(subject, "default", "viewer", "token", "::1", "r1"), "cancelExecution", target, "forbidden"
    )


def test_a_few_refusals_are_reported_individually():
    refusals = AuditCallBuffer()
    refusals.add(refusal(target="x1"), 0.0)
    refusals.add(refusal(target="x2"), 0.0)
    assert [each.target for each in refusals.take()] == ["x1", "x2"]
    assert not refusals
    assert refusals.take() == []


def test_a_flood_is_counted_and_no_call_of_it_is_missing():
    refusals = AuditCallBuffer()
    for _ in range(100_000):
        refusals.add(refusal(), 0.0)
    found = refusals.take()
    assert len(found) == SINGLE_BURST + 1
    assert sum(each.count for each in found) == 100_000
    assert found[-1].target == "", "it speaks of many"


def test_a_flood_under_many_names_is_bounded_too():
    refusals = AuditCallBuffer()
    for number in range(100_000):
        refusals.add(refusal(f"ann{number}"), 0.0)
    found = refusals.take()
    assert len(found) == SINGLE_BURST + KINDS_MAX + 1
    assert sum(each.count for each in found) == 100_000


def test_a_flood_of_refusals_hides_no_login():
    reports = AuditCallBuffer()
    for number in range(1000):
        reports.add(refusal(f"ann{number}"), 0.0)
    login = replace(refusal("bob"), action="useLogin", outcome="done")
    reports.add(login, 0.0)
    assert login in reports.take()


def test_after_a_flood_calls_are_reported_individually_again():
    refusals = AuditCallBuffer()
    for _ in range(1000):
        refusals.add(refusal(), 0.0)
    refusals.take()
    refusals.add(refusal(), 1.0)
    assert refusals.take()[0].target == "x"


def test_client_text_is_reduced_to_one_short_printable_line():
    refusals = AuditCallBuffer()
    refusals.add(refusal(target="a\nb\x1b[31m" + "c" * 10_000), 0.0)
    (told,) = refusals.take()
    assert told.target.isprintable()
    assert len(told.target) <= 201
