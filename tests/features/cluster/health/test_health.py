"""Tests the health check of members: its rules, and the route on a real node."""

from __future__ import annotations

import sqlite3
from typing import Any

import pytest
from msgspec.structs import replace

from node.cluster.admin import MemberView
from node.coordinator.state.store.history import HistoryReader
from node.features.cluster.health.problems import ComponentFailure, HealthReport, member_health
from node.supervision.supervisor import PARTITION
from tests.support.nodes.embedded_node import Tenant

GIB, DAY_S = 1024**3, 86_400.0
REPORT = HealthReport(disk_free_bytes=8 * GIB, disk_size_bytes=99 * GIB, sync_s=0.03)
VIEW = MemberView(
    id="n1", address="", api_address="", role="voter", vote="voter", status="up", gossip="alive", draining=False,
    drained=False, version="", slots=1, running=0, queues=None, labels={}, joined_at=0.0, lag_entries=10,
    clock_ahead_s=0.5, certificate_expires_at=20 * DAY_S,
)  # fmt: skip


def kinds(report: HealthReport | str, view: MemberView | None = VIEW) -> list[tuple[str, str]]:
    return [(each.kind, each.severity) for each in member_health("n1", report, view, 0.0).problems]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, []),
        ({"disk_free_bytes": None, "disk_size_bytes": None}, []),
        ({"disk_free_bytes": GIB, "disk_size_bytes": 10 * GIB}, [("disk", "warn")]),
        ({"disk_free_bytes": 4 * GIB}, [("disk", "warn")]),
        ({"disk_free_bytes": GIB // 5}, [("disk", "fail")]),
        ({"storage_problem": "the log cannot be written"}, [("disk", "fail")]),
        ({"sync_s": 0.5}, [("slow_disk", "warn")]),
        ({"damaged_files": ("/data/history.db",)}, [("damage", "fail")]),
        ({"failures": (ComponentFailure("triggers", "default", "KeyError"),)}, [("service", "warn")]),
        ({"failures": (ComponentFailure("", "eu", "KeyError"),)}, [("partition", "fail")]),
    ],
)
def test_problems_are_found_in_a_report(fields: dict[str, Any], expected: list[tuple[str, str]]) -> None:
    assert kinds(replace(REPORT, **fields)) == kinds(replace(REPORT, **fields), None) == expected


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"status": "deaf"}, "connection"),
        ({"lag_entries": 10_001}, "replication"),
        ({"clock_ahead_s": -3.0}, "clock"),
        ({"certificate_expires_at": 4 * DAY_S}, "certificate"),
    ],
)
def test_problems_are_found_in_the_leaders_view(fields: dict[str, Any], kind: str) -> None:
    assert kinds(REPORT, replace(VIEW, **fields)) == [(kind, "warn")]


def test_a_member_that_does_not_report_is_not_healthy() -> None:
    assert kinds("no response") == [("unchecked", "warn")]


def test_a_node_reports_its_failures_and_the_damage_that_a_read_has_found(
    tenant: Tenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    def problems() -> dict[str, str]:
        [member] = tenant.node.request("GET", "/v1/cluster/health")["members"]
        assert member["disk_free_bytes"] <= member["disk_size_bytes"]
        return {each["kind"]: each["text"] for each in member["problems"] if "disk" not in each["kind"]}

    def read_damaged(reader: HistoryReader) -> None:
        raise sqlite3.DatabaseError("database disk image is malformed")

    context = tenant.node.parts.context
    stores = context.coordinator.stores
    monkeypatch.setattr(context.supervisor, "_failures", {})
    monkeypatch.setattr(stores, "damaged_file", None)
    monkeypatch.setattr(context.supervisor, "_totals", type(context.supervisor._totals)())
    assert problems() == {}
    context.supervisor.record("triggers", "KeyError: 'a'")
    context.supervisor.record(PARTITION, "KeyError: 'b'")
    with pytest.raises(sqlite3.DatabaseError):
        tenant.node.call(stores.read_history, read_damaged)
    found = problems()
    assert found.keys() == {"service", "partition", "damage"}
    assert "KeyError: 'a'" in found["service"]
    assert "KeyError: 'b'" in found["partition"]
    assert f"{context.data_dir}/history.db" in found["damage"]
