"""Tests that a voter whose tables are behind passes a query on, or reports that its response is incomplete."""

import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from node.api.shared.analytics_query import DataGap, TenantScope
from node.cluster.partitions.directory import DEFAULT
from node.cluster.partitions.local import LocalPartitions
from node.features.analytics import query_executor, query_router
from node.features.analytics.analytics_queries import ListAnalyticsWorkflows
from node.features.analytics.ingestion_manager import IngestionManager
from node.features.analytics.process.messages import JobResponse, ReaderResult
from node.features.analytics.query_executor import AnalyticsQueryExecutor, LeaderPosition
from node.features.analytics.query_router import AnalyticsQueryRouter

NOW = 1000.0


async def done(*_):
    pass


class IdleReaders:
    """A mock of the query processes that counts the queries."""

    def __init__(self):
        self.queries = 0
        self.prepare = done

    def acquire(self, tenant, is_own):
        return self

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    async def run_job(self, job, s_max):
        self.queries += 1
        return JobResponse(msgspec.Raw(msgspec.msgpack.encode(ReaderResult(msgspec.Raw(b"\x90"), []))))


def cluster(folder, **voters):
    """Connect voters with the real query path. Each value overrides attributes of a voter that is current."""
    nodes = {}
    for name, differences in voters.items():
        given = SimpleNamespace(
            **{"applied": NOW, "untaken": NOW + 1, "has_leader": True, "gaps": []} | differences
        )

        async def place(*_, **__):
            return msgspec.msgpack.encode(LeaderPosition(int(NOW), NOW, list(voters)))

        calls = SimpleNamespace(
            serve=lambda *_: None,
            call=place,
            reaches=lambda voter: True,
            stream=lambda voter, method, payload: nodes[voter]._on_query("", payload),
        )
        node = SimpleNamespace(
            node_id=name,
            data_dir=folder,
            coordinator=None,
            calls=calls,
            watch=SimpleNamespace(leader_id="leader" if given.has_leader else None, is_standby=lambda: False),
            voters=lambda: voters,
            full_voters=lambda: voters,
            partition=DEFAULT,
            partitions=LocalPartitions(),
        )
        tables = nodes[name] = AnalyticsQueryRouter(node)
        untaken = SimpleNamespace(executions=0, since=given.untaken)
        node.coordinator = SimpleNamespace(
            replica=SimpleNamespace(applied_index=int(given.applied)),
            state=SimpleNamespace(now=given.applied, rights=SimpleNamespace(texts={}, grants={})),
            stores=SimpleNamespace(
                gap=None, unwritten=0, analytics_backlog=untaken, all_ended_in_memory=list
            ),
            cluster_clock=SimpleNamespace(now=lambda: NOW),
            commands=SimpleNamespace(check_query=lambda scope: None),
        )
        upkeep = IngestionManager.__new__(IngestionManager)
        vars(upkeep).update(
            folder=folder,
            is_open=True,
            _reader_start_times=[],
            _stores=node.coordinator.stores,
            catch_up=done,
            gaps=list,
        )
        copying = SimpleNamespace(gaps=given.gaps.copy, wait_for_first_comparison=done)
        tables.readers = IdleReaders()
        tables._executor = AnalyticsQueryExecutor(node, node.coordinator, upkeep, copying, tables.readers)
    return nodes


@pytest.fixture(autouse=True)
def no_wait_for_the_replica(monkeypatch):
    monkeypatch.setattr(query_executor, "_LEADER_POSITION_TIMEOUT_S", 0.0)


LAGS = [
    {"applied": 900.0},
    {"untaken": 900.0},
    {"has_leader": False},
    {"gaps": [DataGap(0.0, 900.0, "copying")]},
]


@pytest.mark.parametrize("lag", [{}, *LAGS])
async def test_a_voter_answers_itself_only_if_it_is_current(tmp_path, lag):
    nodes = cluster(tmp_path, a=lag, b={"applied": 800.0}, c={})
    freshness = (await nodes["a"].run_query(ListAnalyticsWorkflows(), TenantScope("default"))).freshness
    assert (freshness.node, freshness.gaps) == ("c" if lag else "a", ())
    assert sum(each.readers.queries for each in nodes.values()) == 1


@pytest.mark.parametrize("lag", LAGS[:3])
@pytest.mark.parametrize("others", [{}, {"b": {"applied": 800.0}, "c": LAGS[3]}])
async def test_without_a_current_voter_the_least_lagging_one_answers_and_reports_the_gap(
    tmp_path, lag, others
):
    nodes = cluster(tmp_path, a=lag, **others)
    freshness = (
        await nodes["b" if others else "a"].run_query(ListAnalyticsWorkflows(), TenantScope("default"))
    ).freshness
    assert (freshness.node, freshness.gaps) == ("a", (DataGap(freshness.complete_until, NOW, "behind"),))


async def test_a_voter_that_is_slow_to_decline_still_passes_the_query_on(tmp_path, monkeypatch):
    nodes = cluster(tmp_path, a=LAGS[1], b={})
    clock = SimpleNamespace(time=lambda: 0.0)

    async def start_for_a_minute():
        clock.time = lambda: 60.0

    nodes["a"].readers.prepare = start_for_a_minute
    with_clock = SimpleNamespace(get_running_loop=lambda: clock, timeout=asyncio.timeout)
    monkeypatch.setattr(query_router, "asyncio", with_clock)
    freshness = (await nodes["a"].run_query(ListAnalyticsWorkflows(), TenantScope("default"))).freshness
    assert (freshness.node, freshness.gaps) == ("b", ())
