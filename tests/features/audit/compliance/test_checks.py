"""Tests the table of compliance checks, and audit log cases that a real node does not reach in a short test.

`python -m tests.features.audit.compliance.test_checks` regenerates the table in the docs.
"""

from __future__ import annotations

import asyncio
import csv
import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from cli.audit.commands.compliance import report_command
from node.authorization.caller import RECOVERY, Caller
from node.authorization.evaluator import UNNAMED
from node.coordinator.run.commands import PutVaultRow, ReportCalls, SetTrust
from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_records import AuditRecord, ReportedCall
from node.coordinator.state.auth.api_tokens import ApiToken
from node.coordinator.state.cluster.trust import RotationRing, Trust
from node.coordinator.state.feature_levels import LEVEL
from node.errors import Conflict, Overloaded
from node.features.access.policies.state import PutPolicies
from node.features.access.tokens.state import CreateApiToken
from node.features.audit.compliance import evidence_collector, findings, log_checks, state
from node.features.audit.compliance.checks import CHECKS
from node.features.audit.compliance.csv_report import render_csv_files
from node.features.audit.compliance.findings import DAY_MS, NEVER
from node.features.audit.compliance.grouping import groups_of
from node.features.audit.compliance.report import ReportEvidence, ReportPeriod, build_report
from node.features.audit.compliance.standards import STANDARDS
from node.features.audit.compliance.state_checks import ClusterStateChecker
from node.features.audit.events.queries import ReportNodeSettings
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segments import AuditSegment
from node.features.audit.streams.state import AuditStreamSpec, PutStream
from tests.features.privacy.erasure.rig import MovedClock
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import raise_level, running

MANUAL = Path(__file__).resolve().parents[4] / "docs/reference/compliance-checks.md"


def with_current_table(text):
    rows = [f"| `{c.id}` | {'not ours' if c.basis == 'none' else c.basis} | {c.says} |\n" for c in CHECKS]
    table = "".join(["| check | from | says |\n| --- | --- | --- |\n", *rows])
    return re.sub(r"(?s)(?<=<!-- checks -->\n).*(?=<!-- end of checks)", lambda _: table, text)


def test_the_manual_has_all_checks():
    assert with_current_table(MANUAL.read_text()) == MANUAL.read_text(), f"run: python -m {__name__}"


def test_every_control_has_a_check_and_the_command_knows_every_standard():
    for id, standard in STANDARDS.items():
        assert {each for check in CHECKS for each in check.controls.get(id, ())} == set(standard.controls)
    assert list(report_command.params[0].type.choices) == list(STANDARDS)
    assert all((check.basis == "none") == bool(check.shown_by) for check in CHECKS)


def exceptions_in(*records, protected=()):
    """Return the record numbers of the exceptions, by check.

    Each record is given as (day, action, target, other fields). The period covers days 100 to 199.
    """
    reading = log_checks.AuditLogChecker(since=100 * DAY_MS, until=200 * DAY_MS, known_from=199 * DAY_MS)
    for number, (day, action, target, more) in enumerate(records, 1):
        said = {"tenant": "t", "who": "jwt:ann", "how": "jwt"} | more
        record = AuditRecord(number=number, at=int(day * DAY_MS), action=action, target=target, **said)
        assert "outcome" in more or action in (
            log_checks.PERIOD_ACTIONS if day >= 100 else log_checks.LOOKBACK_ACTIONS
        )
        (reading.consume_refused if "outcome" in more else reading.consume)(record)
    found = reading.finish(list(protected))
    return {check: [case.record for case in each.cases] for check, each in found.items() if each.count}


@pytest.mark.parametrize(
    ("check", "action", "more"),
    [
        ("login-needed", "putSecret", {"how": "none"}),
        ("login-needed", "originalRegisterClient", {"how": "none"}),
        ("no-recovery", "putAuditStream", {"how": RECOVERY}),
        ("no-recovery", "rotateIdentityKeys", {"how": RECOVERY}),
        ("erasures-whole", "finishErasure", {"receipt": '{"receipt":{"removed":["n2"]}}'}),
        ("joins-refused", "joinCluster", {"outcome": "token_unknown"}),
        ("settings-same", "changeNodeSettings", {}),
        ("no-rollback", "restoreCluster", {}),
        ("no-rollback", "recoverCluster", {}),
        ("log-uninterrupted", "failAuditArchive", {}),
        ("log-uninterrupted", "stopAuditStamps", {}),
        ("log-uninterrupted", "auditStreamDown", {}),
        ("denied-calls", "several", {"outcome": "refused", "count": 99}),
        ("denied-calls", "listAudit", {"outcome": "forbidden", "count": 10}),
    ],
)
def test_one_record_is_an_exception_of_its_check(check, action, more):
    assert exceptions_in((150, action, "x", more)) == {check: [1]}


def test_a_missed_deadline_is_an_exception_only_in_the_period_when_it_passed():
    asked = [(day, "eraseSubject", f"er-{day}", {}) for day in (69, 70, 120, 121, 170)]
    ended = [(150, "finishErasure", "er-120", {}), (152, "finishErasure", "er-121", {})]
    found = exceptions_in(*asked[:4], *ended, asked[4])
    assert sorted(found["erasures-in-time"]) == [2, 4]


def test_an_approval_counts_only_for_its_own_call():
    agree = (110, "agree", "rq-1", {"who": "jwt:bob", "about": "skipStep for workflow w by jwt:ann"})
    as_agreed = {"request": "rq-1"}
    found = exceptions_in(
        agree,
        (110, "skipStep", "x", as_agreed | {"who": "jwt:eve"}),
        (110, "skipStep", "x", as_agreed | {"tenant": "other"}),
        (110, "releaseHold", "x", as_agreed),
        (110, "skipStep", "x", as_agreed),
        (110, "skipStep", "x", as_agreed),
        agree,
        (110, "withdrawDecision", "rq-1", {}),
        (110, "skipStep", "x", as_agreed),
    )
    assert found == {"skips-agreed": [2, 3, 6, 9], "marks-kept": [4]}


def test_policies_apply_from_when_they_were_set_and_another_signer_is_a_second_person():
    protected = [("t", UNNAMED, 150 * DAY_MS), ("t", "free", NEVER)]
    changes = [
        (140, "w", ""),
        (160, "w", ""),
        (160, "free", ""),
        (160, "a", " signed by ann"),
        (160, "b", " signed by bob"),
    ]
    records = [(day, "registerWorkflow", id, {"about": f"hash{signed}"}) for day, id, signed in changes]
    assert exceptions_in(*records, protected=protected) == {"workflows-agreed": [2, 4]}


def test_an_urgent_call_that_is_rejected_or_approved_late_is_an_exception():
    urgent = [(110, "urgentDecision", f"rq-{number}", {}) for number in (1, 2, 3)]
    answers = [
        (110.5, "agree", "rq-1", {}),
        (110.5, "refuseDecision", "rq-2", {}),
        (111.1, "agree", "rq-3", {}),
    ]
    assert exceptions_in(*urgent, *answers) == {"urgent-agreed": [2, 3]}


def test_an_outage_that_started_before_the_period_and_continues_is_an_exception():
    before = [
        (90, "auditStreamDown", "stays", {}),
        (90, "failAuditArchive", "/a", {}),
        (90, "failAuditStamps", "https://tsa", {}),
        *((90, "auditStreamDown", name, {}) for name in ("back", "deleted")),
        (91, "auditStreamUp", "back", {}),
        (91, "deleteAuditStream", "deleted", {}),
        (91, "startAuditStamps", "https://other", {}),
    ]
    assert exceptions_in(*before, (150, "resumeAuditArchive", "/a", {})) == {"log-uninterrupted": [1, 2]}


def test_the_text_for_a_missing_review_does_not_change_when_old_records_expire():
    def words(known_from):
        reading = log_checks.AuditLogChecker(
            since=400 * DAY_MS, until=410 * DAY_MS, known_from=known_from * DAY_MS
        )
        return reading.finish([])["reviews-held"].cases

    assert words(45) == words(46) != []


def test_access_reviews_in_other_partitions_count_for_the_cluster():
    def checked(days, *elsewhere):
        checker = log_checks.AuditLogChecker(
            since=100 * DAY_MS, until=400 * DAY_MS, known_from=0, elsewhere=elsewhere
        )
        for day in days:
            checker.consume(AuditRecord(day, day * DAY_MS, "t", "ann", "reviewAccess", "token:a", "keep: it"))
        return checker

    assert checked([160]).finish([])["reviews-held"].count == 2
    checker = checked([160], checked([80, 340]).review_times(), checked([250]).review_times())
    finding = checker.finish([])["reviews-held"]
    assert (finding.count, finding.looked_at) == (0, 3)
    assert checker.recertified_at == {"token:a": 340 * DAY_MS}
    [case] = checked([160], checked([80, 340]).review_times()).finish([])["reviews-held"].cases
    assert case.what == "no review is recorded from 1970-06-10 until 1970-12-07"


def test_the_approval_of_a_call_without_changes_does_not_count_for_a_later_edit():
    reading = log_checks.AuditLogChecker(since=0, until=DAY_MS, known_from=0)
    reading.consume(AuditRecord(1, 1, "t", "bob", "agree", "rq-1", "continueExecution for workflow w by ann"))
    for number, about in ((2, "step pay"), (3, "step pay with an input")):
        reading.consume(
            AuditRecord(number, number, "t", "ann", "continueExecution", "x", about, request="rq-1")
        )
    assert [case.record for case in reading.finish([])["edits-agreed"].cases] == [3]


def skip_findings(*skips):
    """Return the finding of `skips-agreed` for skips that are given as (who, execution), one each second."""
    reading = log_checks.AuditLogChecker(since=0, until=DAY_MS, known_from=0)
    for number, (who, target) in enumerate(skips, 1):
        reading.consume(AuditRecord(number, number * 1000, "t", who, "skipStep", target))
    return reading.finish([])["skips-agreed"]


def test_exceptions_of_one_caller_that_differ_only_in_their_target_are_one_group():
    ann, bob = groups_of(skip_findings(("ann", "x1"), ("bob", "x2"), ("ann", "x3"), ("ann", "x1")))
    assert (ann.who, ann.count, ann.records, ann.targets) == ("ann", 3, [1, 3, 4], ["x1", "x3"])
    assert (ann.first_at, ann.last_at) == ("1970-01-01T00:00:01.000Z", "1970-01-01T00:00:04.000Z")
    assert "x1, x3" in ann.what
    assert (bob.count, bob.records) == (1, [2])


def test_many_repetitions_do_not_hide_a_later_exception_and_groups_are_bounded():
    many = findings.exceptions_max + 10
    found = skip_findings(*(("ann", f"x{number}") for number in range(many)), ("bob", "y"))
    assert [(group.who, group.count) for group in groups_of(found)] == [("ann", many), ("bob", 1)]
    assert len(groups_of(skip_findings(*((str(who), "x") for who in range(many))))) == findings.exceptions_max


# ---- on a leader -------------------------------------------------------------------------------------------


@pytest.fixture
async def leader(tmp_path):
    async with running(
        tmp_path, {}, level=LEVEL, settings=Settings(audit_keep_s=1000 * 86_400), clock=MovedClock()
    ) as rig:
        await raise_level(rig.engine, LEVEL)  # This adds a member.
        yield rig.engine


async def skips_on(leader, day, count=1):
    """Advance the clock by `day` days, record `count` skips, and return that day as a period."""
    since = (int(leader.cluster_clock.now() * 1000) // DAY_MS + day) * DAY_MS
    leader.clock.ahead_s += since / 1000 + 3600 - leader.cluster_clock.now()
    ann = Caller("jwt:ann", "t", "admin", "jwt")
    await leader.commands.propose(
        ReportCalls("n1", [ReportedCall(ann, "skipStep", "x", "done")] * count), caller=ann
    )
    return ReportPeriod(None, since, since + DAY_MS)


async def gathered(leader, period):
    while not isinstance(found := await evidence_collector.collect_evidence(leader, period), ReportEvidence):
        pass
    return found


async def test_a_long_report_continues_across_requests_and_counts_unlisted_exceptions(leader, monkeypatch):
    monkeypatch.setattr(evidence_collector, "WORK_S", 0.0)
    period = await skips_on(leader, 1, 6000)
    progress = [await evidence_collector.collect_evidence(leader, period) for _ in range(2)]
    assert 0 < progress[0] < progress[1] < 1
    one, other = await asyncio.gather(gathered(leader, period), gathered(leader, period))
    assert one.findings["skips-agreed"].count == other.findings["skips-agreed"].count == 6000
    tables = render_csv_files(build_report("soc2", "c", period, one))
    lines = tables["exceptions.csv"].splitlines()
    [skips] = [row for row in csv.DictReader(lines) if row["what"].startswith("skipped")]
    assert (skips["count"], len(skips["records"].split())) == ("6000", findings.exceptions_max)
    assert "and 5000 more" in tables["interventions.csv"].splitlines()[-1]


async def soc2_checks(leader, period):
    return {
        check.id: check for check in build_report("soc2", "c", period, await gathered(leader, period)).checks
    }


async def test_a_check_holds_only_if_it_examined_something(leader):
    await skips_on(leader, 1)
    ann = Caller("jwt:ann", "t", "admin", "jwt")
    await leader.commands.propose(ReportCalls("n1", [ReportedCall(ann, "getBackup", "", "done")]), caller=ann)
    checks = await soc2_checks(leader, await skips_on(leader, 1))
    assert all(check.looked_at for check in checks.values() if check.result == "holds")
    holding = ("login-needed", "log-whole", "backups-taken")
    empty = ("edits-agreed", "erasures-in-time", "reviews-held", "tokens-expire")
    assert [checks[id].result for id in holding + empty] == ["holds"] * 3 + ["nothing_to_test"] * 4


async def test_a_token_that_needs_no_review_yet_is_no_evidence_of_reviews(leader):
    now = leader.cluster_clock.now()
    await leader.commands.propose(
        CreateApiToken(ApiToken("ci", b"h", "ci", "t", "viewer", now, now + 30 * 86_400))
    )
    checks = await soc2_checks(leader, await skips_on(leader, 1))
    assert [checks[id].result for id in ("tokens-expire", "tokens-reviewed")] == ["holds", "nothing_to_test"]


async def test_the_first_start_of_a_node_is_no_exception_but_a_later_change_is(leader):
    day = await skips_on(leader, 1)
    [node] = leader.state.membership.members
    settings = {f"setting.number_{number}": "=true" for number in range(30)}  # They fill several records.
    await ReportNodeSettings(node, settings).execute(leader, in_doubt=False)
    assert (await soc2_checks(leader, day))["settings-same"].result == "nothing_to_test"
    await ReportNodeSettings(node, settings | {"slots": "=4"}).execute(leader, in_doubt=False)
    assert (await soc2_checks(leader, day))["settings-same"].exceptions_count == 1


async def test_the_number_of_reports_in_progress_is_limited(leader, monkeypatch):
    monkeypatch.setattr(evidence_collector, "WORK_S", 0.0)
    day = await skips_on(leader, 1)
    periods = [
        ReportPeriod("t", day.since - more * DAY_MS, day.until)
        for more in range(evidence_collector.under_way_max + 1)
    ]
    for period in periods[:-1]:
        await evidence_collector.collect_evidence(leader, period)
    with pytest.raises(Overloaded):
        await evidence_collector.collect_evidence(leader, periods[-1])
    await gathered(leader, day)
    await gathered(leader, periods[0])
    await gathered(leader, periods[-1])


async def test_state_snapshots_are_limited_and_a_report_says_if_its_own_is_not_stored(leader, monkeypatch):
    monkeypatch.setattr(state, "evidence_rows_max", 2)
    days = [await skips_on(leader, 1) for _ in range(6)]
    assert [(await gathered(leader, day)).is_stored for day in days[:3]] == [True] * 3
    assert len(state.STATE_EVIDENCE.of(leader.state)) == 2
    monkeypatch.setattr(state, "all_bytes_max", 10)
    assert [(await gathered(leader, day)).is_stored for day in days[:4]] == [False, True, True, False]


async def test_missing_records_are_reported_in_the_first_line_and_as_an_exception(leader, monkeypatch):
    days = [await skips_on(leader, 1, 10) for _ in range(5)]

    async def gone():
        return [(1, 5), (13, 20)]

    monkeypatch.setattr(leader.singleton(AuditLog), "deleted_ranges", gone)
    lacking, behind, whole = [await gathered(leader, day) for day in days[1:4]]
    assert lacking.coverage.text == transcribed("13", "20")
    assert lacking.findings["log-whole"].count == 1
    assert behind.coverage.text == transcribed(), "nobody knows that record 20 was before the period"
    assert (whole.coverage.is_whole, whole.coverage.first, whole.coverage.last) == (True, 31, 40)


async def test_records_that_are_gone_shortly_before_the_period_are_a_note(leader, monkeypatch):
    days = [await skips_on(leader, ahead, 10) for ahead in (1, 1, 1, 200)]

    async def gone():
        return [(3, 8)]

    monkeypatch.setattr(leader.singleton(AuditLog), "deleted_ranges", gone)
    near, far = [build_report("soc2", "c", day, await gathered(leader, day)) for day in days[2:]]
    assert near.coverage.is_whole
    assert (near.notes[-1], len(near.notes)) == (transcribed(), len(far.notes) + 1)


@pytest.mark.parametrize("tenant", [None, "t"])
async def test_the_days_that_a_restore_has_lost_are_not_covered(leader, tenant):
    days = [await skips_on(leader, 1) for _ in range(3)]
    leader.clock.ahead_s += 3 * 86_400
    user = Caller("local:ann", "", "", "local")
    await leader.commands.propose(
        ReportCalls("", [ReportedCall(user, "restoreCluster", "c", "done")]), caller=user
    )
    await skips_on(leader, 2)
    found = [
        await gathered(leader, ReportPeriod(tenant, since, since + DAY_MS))
        for since in range(days[1].since, days[1].since + 6 * DAY_MS, DAY_MS)
    ]
    assert [each.coverage.is_whole for each in found] == [True, False, False, False, False, True]
    assert found[2].coverage.text == transcribed("4")
    assert [case.record for case in found[2].findings["log-whole"].cases] == [4]


async def test_a_fix_after_the_period_does_not_count_for_it(leader):
    ann = Caller("jwt:ann", "t", "admin", "jwt")
    await leader.commands.propose(PutVaultRow("t", "secret", "old", bytes(44)), caller=ann)
    day = await skips_on(leader, 380)
    leader.clock.ahead_s += 2 * 86_400
    rule = 'permit (principal, action == Action::"secret", resource == Secret::"old");'
    for command in (
        PutVaultRow("t", "secret", "old", bytes(45)),
        PutPolicies("t", rule, 0, "jwt:ann"),
        PutStream("t", "siem", AuditStreamSpec(to="https://siem.example"), "https://siem.example"),
    ):
        await leader.commands.propose(command, caller=ann)
    checks = ("secrets-replaced", "steps-secrets", "log-streamed")
    for period, count in ((day, 1), (await skips_on(leader, 1), 0)):
        found = (await gathered(leader, period)).state_evidence.findings
        assert [found[check].count for check in checks] == [count] * 3


async def test_no_report_is_made_of_a_record_that_was_changed_on_the_disk(leader, tmp_path):
    day = await skips_on(leader, 1, 3)
    await leader.singleton(AuditLog).head()
    with closing(sqlite3.connect(tmp_path / "history.db")) as db, db:
        hidden = "CAST(replace(CAST(record AS TEXT), 'skipStep', 'listKeys') AS BLOB)"
        assert db.execute(f"UPDATE audit SET record = {hidden} WHERE number = 2").rowcount == 1
    with pytest.raises(Conflict, check=transcribed("2")):
        await gathered(leader, day)


async def test_segments_not_archived_or_timestamped_in_time_are_reported_by_record_range(leader):
    at, segments = 100 * DAY_MS, leader.singleton(AuditLog).segments
    # (day, archive, timestamp)
    ends = [
        (1, 0, 0),
        (50, 1, 0),
        (50.1, 0, 50.2),
        (60, 0, 0),
        (70, 1, 70),
        (99.99, 0, 0),
    ]
    for number, (day, archive, stamped) in enumerate(ends, 1):
        until, records = int(day * DAY_MS), (10 * number - 9, 10 * number)
        segments.put(
            AuditSegment(
                number, *records, until, until, b"", b"", archive=archive, stamped=int(stamped * DAY_MS)
            )
        )
    survey = ClusterStateChecker(
        leader, None, at, log_checks.AuditLogChecker(since=0, until=at, known_from=0)
    )
    await survey.run()
    assert [case.what[:16] for case in survey.found["log-archived"].cases] == ["records 21 to 40"]
    assert [case.what[:16] for case in survey.found["log-stamped"].cases] == ["records 31 to 40"]


async def test_the_state_shows_an_earlier_master_key_and_a_ca_that_is_to_be_replaced(leader):
    for name, master in (("left", b"old!"), ("moved", b"new!")):
        await leader.commands.propose(PutVaultRow("t", "secret", name, master + bytes(40)))
        leader.clock.ahead_s += 10
    await leader.commands.propose(SetTrust(Trust(1, authority=RotationRing(again=True))))
    day = await skips_on(leader, 1)
    found = (await gathered(leader, day)).state_evidence.findings
    assert [case.what for case in found["one-master-key"].cases] == [transcribed("left", "6f6c6421")]
    assert [case.what for case in found["trust-replaced"].cases] == [transcribed()]


if __name__ == "__main__":
    MANUAL.write_text(with_current_table(MANUAL.read_text()))


def test_moving_a_label_is_a_change_and_its_reason_does_not_count_as_a_signature():
    moves = (
        "releaseWorkflow",
        "goOnWithRelease",
        "rollBackWorkflow",
        "putWorkflowLabel",
        "deleteWorkflowLabel",
    )
    records = [(160, action, "w", {"about": "live: signed by bob"}) for action in (*moves, "holdRelease")]
    assert exceptions_in(*records, protected=[("t", "w", 0)]) == {"workflows-agreed": [1, 2, 3, 4, 5]}
    assert exceptions_in((160, "holdRelease", "w", {"how": "none"})) == {"login-needed": [1]}
