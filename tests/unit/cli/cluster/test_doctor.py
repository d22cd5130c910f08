"""Tests each check of `doctor`, and the whole command against a small in-memory cluster."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from cli.approvals.change_request_output import local_time_text
from cli.doctor.cluster_checks import HealthFacts, examine
from cli.doctor.findings import HealthFinding
from cli.doctor.probes import closed_ports, data_directory, sync_s
from node.coordinator.leader.scheduling.queue_position import WaitingReason
from node.errors import Unavailable
from node.features.cluster.health.background import HealthService
from node.features.cluster.health.problems import HealthReport
from node.language.messages import ResourceSize
from tests.support.nodes.api_cluster import leader as leader
from tests.support.nodes.api_cluster import override_member, override_view, serve_member
from tests.support.nodes.api_cluster import rig as rig
from tests.support.nodes.api_server import DEAD, Served, serve
from tests.support.nodes.embedded_node import Tenant, embedded_node
from tests.support.rigs.cluster_rig import Rig
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command
from thaiyyal.api.approvals.decisions import ChangeRequest
from thaiyyal.api.cluster import Cluster, Member, MemberHealth, MemberProblem
from thaiyyal.api.triggers.schedules import Calendar

GIB = 1024**3
CLUSTER = Cluster(
    cluster_id="c", leader_id="n1", term=3, voters=3, voters_live=3, voters_wanted=3, losses_survived=1, members=3,
    members_up=3, commit_index=9, applied_index=9, executions_live=4, executions_without_next_step=0, tasks_queued=0,
    tasks_running=0, slots=3, next="",
)  # fmt: skip
STATUS = {"version": "0.1.0", "node_id": "n1", "ready": True, "engine": {"attempts_rescued_total": 0}}


def member(node_id: str, **fields: Any) -> Member:
    usual: dict[str, Any] = {
        "id": node_id, "address": f"{node_id}:7411", "api_address": "",
        "role": "voter", "vote": "voter", "status": "up",
        "gossip": "alive", "draining": False, "drained": False, "version": "0.1.0", "slots": 1, "running": 0,
        "queues": None, "labels": {}, "joined_at": "", "lag_entries": 0,
        "certificate_expires_at": "2026-01-31T00:00:00Z",
    }  # fmt: skip
    return Member(**{**usual, **fields})


NODE_STATUS = {"python": {"version": "3.12.8", "fast": True}, "modules": []}
MEMBERS = (member("n1", vote="leader"), member("n2"), member("n3"))
HEALTHY = HealthFacts(
    status=STATUS,
    cluster=CLUSTER,
    members=MEMBERS,
    clocks={"n1": 0.0, "n2": 0.01},
    statuses={"n1": NODE_STATUS, "n2": NODE_STATUS},
    ports={"API port h:1 of n1": "", "cluster port h:2 of n1": ""},
    sync_s=0.001,
    health=[MemberHealth(each.id, 90 * GIB, 99 * GIB, ()) for each in MEMBERS],
    now=datetime(2026, 1, 2, tzinfo=UTC),
)


URGENT = ChangeRequest(
    "rq-17",
    "registerWorkflow",
    "workflow payout",
    "jwt:art",
    "waiting",
    ("1 of finance",),
    at="2026-01-02T09:00:00Z",
    until="2026-01-03T09:00:00Z",
    outcome=None,
    may_approve=False,
    why_not=None,
    urgent="INC-812",
    raw={},
)


def closed_until(day: str | None) -> Calendar:
    definition = {"open": ["MON"]} | ({} if day is None else {"until": day})
    return Calendar("office" if day else "shop", definition, 1, "", "anna", ("nightly",))


def found(facts: HealthFacts, check: str) -> HealthFinding:
    [finding] = [finding for finding in examine(facts) if finding.check == check]
    return finding


def with_problem(facts: HealthFacts, kind: str, severity: str) -> HealthFacts:
    problem = MemberProblem(kind, severity, "the text", "The advice.")
    return replace(facts, health=[*HEALTHY.health[:2], MemberHealth("n3", GIB, 99 * GIB, (problem,))])


@pytest.mark.parametrize(
    ("kind", "severity", "check"),
    [
        ("disk", "fail", "disk"),
        ("disk", "warn", "disk"),
        ("slow_disk", "warn", "disk"),
        ("damage", "fail", "disk"),
        ("service", "warn", "services"),
        ("partition", "fail", "services"),
        ("unchecked", "warn", "services"),
        ("of a later release", "fail", "services"),
    ],
)
def test_a_problem_of_another_member_is_reported_with_its_id(kind: str, severity: str, check: str) -> None:
    bad = [each for each in examine(with_problem(HEALTHY, kind, severity)) if each.verdict != "ok"]
    assert bad == [HealthFinding(check, severity, "n3: the text", "The advice.")]


def test_members_that_were_not_checked_do_not_count_as_healthy() -> None:
    assert found(replace(HEALTHY, health="no voter responds"), "services").verdict == "warn"


def test_a_stopped_partition_is_named_without_a_leader_and_recovery_is_not_advised() -> None:
    for cluster in (None, replace(CLUSTER, leader_id=None)):
        leaderless = replace(HEALTHY, cluster=cluster)
        assert any("recover" in each.what_to_do for each in examine(leaderless))
        facts = with_problem(leaderless, "partition", "fail")
        assert found(facts, "services").verdict == "fail"
        assert not any("recover" in each.what_to_do for each in examine(facts))


def test_a_healthy_cluster_has_no_warnings() -> None:
    findings = examine(HEALTHY)
    assert [finding.check for finding in findings if finding.verdict != "ok"] == []
    assert len(findings) == len({finding.check for finding in findings}) == 17


@pytest.mark.parametrize(
    ("facts", "check", "verdict", "values"),
    [
        (replace(HEALTHY, ports={"API port a": "", "API port b": "no answer"}), "ports", "warn", []),
        (replace(HEALTHY, sync_s=0.05), "disk speed", "warn", ["50.0"]),
        (
            replace(HEALTHY, calendars=[closed_until("2026-03-02")]),
            "closed days",
            "warn",
            ["2026"],
        ),
        (
            replace(HEALTHY, urgent=[URGENT]),
            "agreements",
            "warn",
            ["rq-17", "jwt:art", "INC-812", local_time_text(URGENT.until)],
        ),
        (
            replace(HEALTHY, calendars=[closed_until("2025-12-31")]),
            "closed days",
            "warn",
            ["(schedules: nightly)"],
        ),
        (replace(HEALTHY, status={**STATUS, "ready": False, "reason": "reading"}), "node", "warn", []),
        (
            replace(HEALTHY, cluster=None, cluster_error="no leader for 10 s"),
            "cluster",
            "fail",
            ["10"],
        ),
        (replace(HEALTHY, cluster=replace(CLUSTER, leader_id=None)), "leader", "fail", []),
        (
            replace(HEALTHY, now=datetime(2026, 1, 29, tzinfo=UTC)),
            "certificates",
            "warn",
            ["n1", "2026-01-31"],
        ),
        (
            replace(HEALTHY, cluster=replace(CLUSTER, trust="n3 (away) lacks the new CA")),
            "keys",
            "warn",
            ["n3 (away)"],
        ),
        (
            replace(HEALTHY, cluster=replace(CLUSTER, losses_survived=-1, voters_live=1)),
            "losses survived",
            "fail",
            ["1", "3"],
        ),
        (
            replace(HEALTHY, cluster=replace(CLUSTER, losses_survived=0)),
            "losses survived",
            "warn",
            ["3"],
        ),
        (
            replace(HEALTHY, cluster=replace(CLUSTER, losses_survived=1, voters=5, voters_live=4)),
            "losses survived",
            "warn",
            ["1", "4", "5", "3"],
        ),
        (
            replace(HEALTHY, cluster=replace(CLUSTER, executions_without_next_step=2)),
            "stuck executions",
            "fail",
            ["2", "4"],
        ),
        (
            replace(HEALTHY, status={**STATUS, "engine": {"attempts_rescued_total": 3}}),
            "rescued attempts",
            "warn",
            ["3"],
        ),
        (
            replace(HEALTHY, status={**STATUS, "leader": {"engine": {"attempts_rescued_total": 4}}}),
            "rescued attempts",
            "warn",
            ["4"],
        ),
        (
            replace(HEALTHY, members=(*MEMBERS[:2], member("n3", status="down", detail="no gossip for 9 s"))),
            "nodes",
            "warn",
            ["n3", "n3:7411", "9"],
        ),
        (replace(HEALTHY, members=(*MEMBERS[:2], member("n3", status="deaf"))), "nodes", "warn", []),
        (
            replace(HEALTHY, members=(*MEMBERS[:2], member("n3", version="0.2.0"))),
            "versions",
            "warn",
            ["0.1.0, 0.2.0"],
        ),
        (
            replace(HEALTHY, members=(*MEMBERS[:2], member("n3", lag_entries=10_001))),
            "replication",
            "warn",
            ["n3", "10001"],
        ),
        (
            replace(HEALTHY, clocks={"n1": 50.0, "n2": 47.9, "n3": 50.1}),
            "clocks",
            "warn",
            ["n2", "2.1"],
        ),
        (
            replace(
                HEALTHY, members=(*MEMBERS[:2], member("n3", clock_ahead_s=3600.0)), clock_errors={"n3": "?"}
            ),
            "clocks",
            "warn",
            ["n3", "3600.0"],
        ),
        (
            replace(
                HEALTHY,
                status={
                    **STATUS,
                    "engine": {
                        "waiting_reasons": [
                            {"queue": "gpu", "labels": {"zone": "b"}, "waiting": 7, "workers_fitting": 0},
                            {"queue": "", "labels": {}, "waiting": 5, "workers_fitting": 2},
                            WaitingReason(
                                queue="default",
                                labels={},
                                waiting=1,
                                workers_fitting=0,
                                slots_free=0,
                                size=ResourceSize(2000, 12 << 30),
                            ).to_stats(),
                        ]
                    },
                },
            ),
            "queues",
            "warn",
            ["7", "zone=b", "1", "2"],
        ),
    ],
)
def test_each_problem_is_detected_and_comes_with_advice(
    facts: HealthFacts, check: str, verdict: str, values: list[str]
) -> None:
    finding = found(facts, check)
    assert (finding.verdict, finding.text) == (verdict, transcribed(*values)), finding
    assert finding.what_to_do


@pytest.mark.parametrize(
    ("facts", "check"),
    [
        (replace(HEALTHY, members=(*MEMBERS[:2], member("n3", lag_entries=10_000))), "replication"),
        (
            replace(HEALTHY, members=(*MEMBERS[:2], member("n3", lag_entries=99_999, status="joining"))),
            "replication",
        ),
        (replace(HEALTHY, clocks={"n1": 0.0, "n2": 2.0}), "clocks"),
        (replace(HEALTHY, members=(*MEMBERS[:2], member("n3", draining=True))), "nodes"),
        (replace(HEALTHY, calendars=[closed_until("2026-03-03"), closed_until(None)]), "closed days"),
        (replace(HEALTHY, calendars=[closed_until(None)]), "closed days"),
    ],
)
def test_values_within_the_thresholds_are_ok(facts: HealthFacts, check: str) -> None:
    assert found(facts, check).verdict == "ok"


ALONE = replace(
    HEALTHY,
    cluster=replace(CLUSTER, leader_id=None, losses_survived=-1, voters_live=1, members_up=1, served_by="n1",
                    executions_without_next_step=None, tasks_queued=None, tasks_running=None, next="Start the others."),
    members=(member("n1", lag_entries=None), member("n2", status="down"), member("n3", status="unknown")),
    clocks={"n1": 0.0}, clock_errors={},
)  # fmt: skip
NO_CLUSTER_VIEW = HealthFacts(status=STATUS, cluster_error="no leader for 10 s")


@pytest.mark.parametrize(
    ("facts", "ticked"),
    [
        (ALONE, {"node", "versions", "python", "python steps", "ports", "disk speed", "disk", "services"}),
        (NO_CLUSTER_VIEW, {"node"}),
        (replace(HEALTHY, clocks={"n1": 99.0}, ports={}, sync_s=None, health=()), {
            "node", "leader", "losses survived", "stuck executions", "rescued attempts", "nodes", "versions",
            "python", "python steps", "replication", "queues", "certificates"}),
    ],
)  # fmt: skip
def test_a_check_that_could_not_run_is_not_ok(facts: HealthFacts, ticked: set[str]) -> None:
    assert {finding.check for finding in examine(facts) if finding.verdict == "ok"} == ticked


def test_versions_are_named_from_the_oldest_to_the_newest() -> None:
    members = (member("n1", version="0.10.0"), member("n2", version="0.9.0"))
    assert found(replace(HEALTHY, members=members), "versions").text == "mixed: 0.9.0, 0.10.0"


def test_without_a_leader_doctor_reports_the_view_of_the_node() -> None:
    assert found(ALONE, "leader").text == transcribed("n1", "1", "3")
    nodes = found(ALONE, "nodes")
    assert nodes.verdict == "warn"
    assert nodes.text == transcribed("n2", "n2:7411", "n3", "n3:7411", "n1")


def test_a_single_node_gets_its_own_wording() -> None:
    one = replace(
        HEALTHY,
        cluster=replace(CLUSTER, voters=1, voters_live=1, losses_survived=0, members=1),
        members=MEMBERS[:1],
        clocks={"n1": 0.0},
    )
    assert found(one, "losses survived").text == (transcribed("1", "3"))
    assert found(one, "clocks").text == transcribed()
    assert found(one, "nodes").text == transcribed("1")


def test_a_slow_python_and_unsandboxed_steps_are_only_noted() -> None:
    slow = {"python": {"version": "3.11.7", "fast": False}, "modules": ["mysteps", "more"]}
    facts = replace(HEALTHY, statuses={"n1": NODE_STATUS, "n2": slow, "n3": {"version": "0.1.0"}})
    python, steps = found(facts, "python"), found(facts, "python steps")
    assert (python.verdict, steps.verdict) == ("unknown", "unknown")
    assert python.text == transcribed("3.11.7", "n2")
    assert found(replace(HEALTHY, statuses={"n1": slow}), "python").text == transcribed("3.11.7")
    assert python.what_to_do == transcribed()
    assert "--enable-optimizations" in python.what_to_do
    assert steps.text == transcribed("n2")
    assert "firewall" in steps.what_to_do


def test_the_bundled_python_of_the_single_file_is_identified() -> None:
    own = {"python": {"version": "3.13.16", "fast": True, "single_file": True}}
    python = found(replace(HEALTHY, statuses={"n1": NODE_STATUS, "n2": own}), "python")
    assert (python.verdict, python.text) == (
        "ok",
        transcribed("3.12.8", "3.13.16"),
    )


OPEN = {
    "tenant": "shop",
    "uses": [],
    "behind_walls": False,
    "tenants_behind_walls": [],
    "nodes_with_walls": 0,
}
LOADING = replace(
    HEALTHY,
    statuses={"n1": NODE_STATUS | {"modules": ["mysteps"]}},
    members=(member("n1", has_sandbox=False, no_sandbox_reason="bwrap is not installed"),),
)


def test_a_missing_egress_policy_and_missing_sandbox_support_are_only_noted() -> None:
    facts = replace(LOADING, egress_log=OPEN)
    steps, sandbox = found(facts, "python steps"), found(facts, "walls")
    assert (steps.verdict, sandbox.verdict) == ("unknown", "unknown")
    assert steps.text == transcribed()
    assert sandbox.text == transcribed("n1")
    assert "walls" not in {each.check for each in examine(replace(HEALTHY, egress_log=OPEN))}


def test_a_sandboxed_tenant_with_python_steps_needs_a_node_with_sandbox_support() -> None:
    egress = OPEN | {"behind_walls": True, "tenants_behind_walls": ["shop"]}
    sandbox = found(replace(LOADING, egress_log=egress), "walls")
    assert sandbox.verdict == "fail"
    assert sandbox.text == transcribed()
    assert (
        found(replace(LOADING, egress_log=egress, statuses={"n1": NODE_STATUS}), "walls").verdict == "unknown"
    )
    members = (*LOADING.members, member("n2", has_sandbox=True))
    fixed = replace(LOADING, egress_log=egress | {"nodes_with_walls": 1}, members=members)
    assert (found(fixed, "walls").verdict, found(fixed, "walls").text) == ("ok", transcribed("n2", "n1"))
    assert found(fixed, "python steps").verdict == "ok"


def test_a_skewed_clock_on_the_queried_node_is_not_mistaken_for_the_median() -> None:
    members = (
        member("n1", vote="leader", clock_ahead_s=3600.0),
        member("n2", clock_ahead_s=0.0),
        member("n3", clock_ahead_s=0.0),
        member("w1", vote="none"),
    )
    clocks = found(replace(HEALTHY, members=members, clocks={"n1": 3600.0, "w1": 0.0}), "clocks")
    assert clocks.text == transcribed("n1", "3600.0")


def set_api_addresses(served: Served, *urls: str) -> None:
    """Give the members addresses on loopback, because `doctor` connects to them."""
    for name, url in zip(("n1", "n2", "n3", "w4aa"), urls, strict=True):
        override_member(
            served, name, address=DEAD, clock_ahead_s=None, api_address=url.removeprefix("http://")
        )


@pytest.fixture
def private_tenant(tmp_path):
    """A tenant on a new node. Other tests leave problems on the shared node, which `doctor` would report."""
    with embedded_node(tmp_path / "node") as node:
        yield node.new_tenant()


async def test_doctor_reads_the_clock_of_every_node_and_passes(
    private_tenant: Tenant, rig: Rig, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cli.doctor.cluster_checks.sync_warn_s", float("inf"))  # The disk may be busy.
    reports = dict.fromkeys(("n1", "n2", "n3", "w4aa"), HealthReport())  # The rig has no gossip.
    monkeypatch.setattr(HealthService, "survey", AsyncMock(return_value=reports))
    async with (
        serve_member(private_tenant, rig, "n1") as first,
        serve_member(private_tenant, rig, "n2", modules=["mysteps"]) as second,
    ):
        set_api_addresses(first, first.address, second.address, "", "")
        status, out, _ = await command("doctor", "--node", first.address)
        assert (status, "mysteps" in out) == (0, True)
        report = json.loads((await command("doctor", "--json", "--node", first.address)).out)
        findings = {each["check"]: each for each in report["findings"]}
        assert [each for each in report["findings"] if each["verdict"] in ("warn", "fail")] == []
        assert (report["well"], findings["clocks"]["text"]) == (True, transcribed(2, "n3"))
        assert findings["python steps"]["what_to_do"] in " ".join(out.split())
        override_member(first, "n3", status="down")
        status, out, _ = await command("doctor", "--node", first.address)
        assert (status, "thaiyyal-node cluster remove" in out) == (0, True)
        assert (await command("doctor", "--strict", "--node", first.address)).status == 1
        override_view(first, executions_without_next_step=1)
        status, out, _ = await command("doctor", "--json", "--node", first.address)
        answer = json.loads(out)
        assert (status, answer["well"]) == (1, False)
        assert {finding["check"]: finding["verdict"] for finding in answer["findings"]}[
            "stuck executions"
        ] == "fail"


async def test_a_clock_is_ignored_if_the_api_address_belongs_to_another_node(
    leader: Served, command: Command
) -> None:
    set_api_addresses(leader, *[leader.address] * 4)
    _, out, _ = await command("doctor", "--json", "--node", leader.address)
    [clocks] = [each for each in json.loads(out)["findings"] if each["check"] == "clocks"]
    assert clocks["text"] == transcribed("n2, n3, w4aa")


async def test_without_a_leader_doctor_fails_and_suggests_recovery(served: Served, command: Command) -> None:
    served.admin.fail_with = Unavailable("the cluster has had no leader for 10 s")
    status, out, _ = await command("doctor", "--node", served.address)
    assert status == 1
    assert "recover --single" in out


def test_ports_that_are_unreachable_on_every_node_are_not_a_failure() -> None:
    closed = {"cluster port a": "no answer", "cluster port b": "no answer"}
    assert found(replace(HEALTHY, ports=closed), "ports").verdict == "unknown"
    assert found(replace(HEALTHY, ports={**closed, "API port a": ""}), "ports").verdict == "ok"


@pytest.mark.parametrize("name", ["node_id", "raft/node_id"])
def test_a_data_directory_is_known_by_its_id_wherever_the_node_listens(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    path.parent.mkdir(exist_ok=True)
    path.write_text("n1\n")
    status = {"node_id": "n1", "api": "https://[::]:7410", "data_dir": str(tmp_path)}
    assert data_directory(status) == tmp_path
    assert data_directory({**status, "node_id": "n2"}) is None
    assert data_directory({**status, "data_dir": str(tmp_path / "elsewhere")}) is None
    assert data_directory({}) is None


async def test_ports_are_tried_and_the_disk_is_measured(tenant: Tenant, tmp_path: Path) -> None:
    async with serve(tenant) as served:
        address = served.address.removeprefix("http://")
        here = member("n1", address=DEAD, api_address=address)
        ports = await closed_ports([here, member("n2", status="down")])
    assert ports[f"API port {address} of n1"] == ""
    assert ports[f"cluster port {DEAD} of n1"]
    assert len(ports) == 2
    took = sync_s(tmp_path)
    assert took is not None
    assert took > 0
    assert list(tmp_path.iterdir()) == []
    assert sync_s(tmp_path / "nowhere") is None
