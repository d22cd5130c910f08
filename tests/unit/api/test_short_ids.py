"""Tests the lookup of an execution by a prefix or suffix of its ID."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from node.api.shared import execution_ids
from node.api.shared.queries import ListExecutions
from node.coordinator.engine import ExecutionSummary
from node.features.dead_letters.queries import (
    ChangeDeadLetterChunk,
    GroupDeadLetters,
    ListDeadLetters,
    PreviewDeadLetters,
)
from node.schema.pages import Page
from tests.features.executions.control.test_signals import started as start_one
from tests.features.executions.lifecycle.test_api import get, post
from tests.support.nodes.api_server import HOLD, Served
from tests.transcripts import transcribed


async def started(served: Served, count: int) -> list[str]:
    return [await start_one(served, HOLD) for _ in range(count)]


async def test_the_id_suffix_shown_in_the_console_works_on_every_route(served: Served) -> None:
    id, _ = await started(served, 2)
    for part in (id[-10:], id[-8:], id[2:], id[:-1], id):
        status, view = await get(served, f"/v1/executions/{part}")
        assert (status, view["id"]) == (200, id)
    assert (await get(served, f"/v1/executions/{id[-10:]}/history"))[0] == 200
    assert (await get(served, f"/v1/executions/{id[-10:]}?consistency=stale"))[0] == 200
    assert served.engine.stale_reads == 2
    status, view = await post(served, f"/v1/executions/{id[-10:]}/cancel", {})
    assert (status, view["id"], view["status"]) == (200, id, "cancelled")


async def test_dead_letters_of_an_execution_are_found_and_changed_by_a_part_of_its_id(served: Served) -> None:
    id, _ = await started(served, 2)
    for path in ("dead-letters", "dead-letters:groups"):
        assert (await get(served, f"/v1/{path}?execution={id[-8:]}"))[0] == 200
    async with served.http.get(f"/v1/dead-letters:export?execution={id[-8:]}") as export:
        assert export.status == 200
    assert (await post(served, "/v1/dead-letters:purge", {"execution": id[-8:]}))[0] == 200
    for kind in (ListDeadLetters, GroupDeadLetters, PreviewDeadLetters, ChangeDeadLetterChunk):
        assert {each.filter.execution for each in served.engine.received(kind)} == {id}
    status, problem = await get(served, "/v1/dead-letters?execution=ffffffff")
    assert (status, problem["code"]) == (404, "not_found")


async def test_an_ambiguous_short_id_is_rejected_with_the_matching_ids(served: Served) -> None:
    ids = await started(served, 3)
    status, problem = await get(served, f"/v1/executions/{ids[0][:6]}")
    assert (status, problem["code"]) == (404, "not_found")
    assert all(id in problem["detail"] for id in ids)
    assert problem["detail"].replace(repr(ids[0][:6]), "PART") == transcribed()


async def test_a_fragment_that_is_too_short_or_from_the_middle_matches_nothing(served: Served) -> None:
    [id] = await started(served, 1)
    for part in (id[-5:], id[3:-3], "ffffffff", "nope"):
        assert (await get(served, f"/v1/executions/{part}"))[0] == 404, part


async def test_a_truncated_search_resolves_only_long_suffixes(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    newest = max(await started(served, 3))  # IDs are unordered within a millisecond
    monkeypatch.setattr(execution_ids, "pages_max", 1)

    async def one_at_a_time(asked: ListExecutions) -> Page[ExecutionSummary]:
        page: Page[ExecutionSummary] = await served.engine.real.call_leader(
            replace(asked, text=None, limit=1)
        )
        assert page.cursor is not None
        return page

    served.engine.responses[ListExecutions] = one_at_a_time
    assert (await get(served, f"/v1/executions/{newest[-10:]}"))[0] == 200
    status, problem = await get(served, f"/v1/executions/{newest[-9:]}")
    assert (status, newest in problem["detail"]) == (404, True)
