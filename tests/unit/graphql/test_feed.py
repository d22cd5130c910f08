"""Tests the ring buffer of changes and its cursors."""

from __future__ import annotations

from types import SimpleNamespace

from hypothesis import given, settings
from hypothesis import strategies as st

from node.api.responses.problems import ApiError
from node.coordinator.change_feed import ChangeFeed
from node.coordinator.state.effects import no_effects
from node.features.graphql.change_tracker import ChangeTracker
from node.features.graphql.cursors import cursor_of, index_of
from node.features.graphql.queries import ChangeSummary


def touching(*ids: str):
    fx = no_effects()
    fx.touched += [SimpleNamespace(id=id, tenant="t", workflow_id="w") for id in ids]
    return fx


@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.lists(st.lists(st.sampled_from("abcdefgh"), max_size=9), max_size=3), max_size=40),
    st.integers(50, 2000),
    st.integers(1, 500),
)
def test_a_read_returns_every_change_after_the_cursor_or_reports_a_gap(entries, ring, piece) -> None:
    feed = ChangeFeed(since=0, bytes_max=ring)
    for index, batches in enumerate(entries, start=1):
        for ids in batches:
            feed.record(index, touching(*ids))
        assert feed.bytes <= ring
    for after in range(len(entries) + 1):
        if feed.piece(after, len(entries), piece) is None:
            assert after < feed.since
            continue
        told, place = [], after
        while place < len(entries):
            found = feed.piece(place, len(entries), piece)
            assert found.up_to > place
            told += [(index, id) for index, touched in found.touched() for id, _, _ in touched.executions]
            assert all(place < index <= found.up_to for index, _ in found.batches)
            place = found.up_to
        happened = enumerate(entries[after:], start=after + 1)
        assert told == [
            (index, id) for index, batches in happened for ids in batches for id in dict.fromkeys(ids)
        ]


def test_a_ring_with_space_retains_all_changes_and_skips_empty_entries() -> None:
    feed = ChangeFeed(since=7)
    feed.record(8, no_effects())
    assert feed.bytes == 0
    feed.record(9, touching("a"))
    assert (feed.since, feed.piece(6, 9, 100), len(feed.piece(7, 9, 100).batches)) == (7, None, 1)


def test_a_cursor_is_valid_only_in_its_own_cluster() -> None:
    cursor = cursor_of("one", 1 << 40)
    assert (index_of("one", cursor), index_of("restored", cursor)) == (1 << 40, None)


@settings(max_examples=100, deadline=None)
@given(st.text())
def test_arbitrary_text_is_never_a_valid_cursor(text: str) -> None:
    try:
        assert index_of("one", text) is None
    except ApiError as error:
        assert error.api_code == "invalid_value"  # noqa: PT017


def test_a_watch_filters_changes_by_scope_and_assumes_a_change_if_unsure() -> None:
    watch, kinds = ChangeTracker(), ("executions",)
    watch.update(ChangeSummary(10))
    watch.update(ChangeSummary(12, [("executions", "t", "w")]))
    watch.update(ChangeSummary(15, [("workflows", "t", "v")]))
    assert watch.may_have_changed(10, kinds, "t", None)
    assert watch.may_have_changed(11, kinds, "t", "w")
    assert not watch.may_have_changed(12, kinds, "t", "w")
    assert not watch.may_have_changed(10, kinds, "t", "v")
    assert not watch.may_have_changed(10, kinds, "other", None)
    assert watch.may_have_changed(9, kinds, "other", None)
    watch.update(ChangeSummary(900, None))
    assert watch.may_have_changed(15, kinds, "other", None)
