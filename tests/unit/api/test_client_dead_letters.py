"""Tests the dead-letter methods of `thaiyyal.client`."""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.state.executions.deadletters import number_of
from node.features.dead_letters.queries import ChangeDeadLetter, ChangeDeadLetterChunk, PreviewDeadLetters
from node.features.dead_letters.views import DeadLetterFilter
from node.language.codec import decode
from tests.support.nodes.api_server import Served
from tests.support.samples.dead_letters import add_dead_letters, shop_loop
from thaiyyal.client import ApiError, Client, Execution, SyncClient


async def test_dead_letters_are_listed_grouped_and_shown(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 4, shop_loop())
    async with Client(served.address) as client:
        letters, cursor = await client.dead_letters.list(limit=3, queue="default", newer_than_s=3600)
        assert [one.id for one in letters] == [ids[3], ids[2], ids[1]]
        assert letters[0].path == (2,)
        assert await client.dead_letters.list(older_than_s=3600) == ((), None)
        assert cursor == ids[1]
        rest, cursor = await client.dead_letters.list(limit=3, cursor=cursor)
        assert ([one.id for one in rest], cursor) == ([ids[0]], None)
        (group,) = await client.dead_letters.groups(kind="dead_letter")
        assert (group.count, group.sample) == (4, ids[3])
        shown = await client.dead_letters.get(ids[0], inputs=True)
        assert (shown.inputs, shown.item) == ({"order": {"n": 3}}, {"index": 2, "item": 3, "outer": None})
        assert shown.raw["payload"]["steps"] == ["order"]
        with pytest.raises(ApiError, match="dl-999999"):
            await client.dead_letters.get("dl-999999")


async def test_single_dead_letters_are_redriven_resolved_and_purged(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 4)
    async with Client(served.address) as client:
        answers = [
            await client.dead_letters.redrive(ids[0]),
            await client.dead_letters.redrive(ids[1], input=None),
            await client.dead_letters.resolve(ids[2], [1]),
            await client.dead_letters.purge(ids[3]),
        ]
    assert all(isinstance(answer, Execution) for answer in answers)
    assert answers[3].status == "failed"
    asked = [
        (each.action, each.id, each.value and decode(each.value))
        for each in served.engine.received(ChangeDeadLetter)
    ]
    assert asked == [
        ("redrive", ids[0], None),
        ("redrive", ids[1], None),
        ("resolve", ids[2], [1]),
        ("purge", ids[3], None),
    ]
    assert served.engine.received(ChangeDeadLetter)[1].value is not None, "null is a value"


async def test_a_bulk_action_stops_at_the_dead_letter_that_was_newest_on_the_first_try(
    served: Served,
) -> None:
    ids = add_dead_letters(served.tenant, 2)
    async with Client(served.address) as client:
        preview = await client.dead_letters.redrive_all(queue="default", dry_run=True)
        assert (preview.matched, preview.done, len(preview.sample)) == (2, 0, 2)
        changes = await client.dead_letters.purge_all(queue="default")
        assert (changes.matched, changes.done) == (2, 2)
    bounded = DeadLetterFilter(queue="default", up_to=number_of(ids[-1]))
    previews = [each.filter for each in served.engine.received(PreviewDeadLetters)]
    assert previews[-2:] == [DeadLetterFilter(queue="default"), bounded]
    assert [(each.action, each.filter) for each in served.engine.received(ChangeDeadLetterChunk)] == [
        ("purge", bounded)
    ]


async def test_an_export_includes_every_dead_letter(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 450)
    async with Client(served.address) as client:
        found = [one.id async for one in client.dead_letters.export(queue="default")]
    assert found == ids[::-1]


async def test_the_blocking_client_supports_dead_letters(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 3)

    def use() -> None:
        with SyncClient(served.address) as client:
            letters, _ = client.dead_letters.list()
            assert len(letters) == 3
            assert client.dead_letters.groups()[0].count == 3
            assert [one.id for one in client.dead_letters.export()] == [ids[2], ids[1], ids[0]]
            assert [one.inputs for one in client.dead_letters.export(inputs=True)] == [
                {"order": {"n": 3}}
            ] * 3
            assert client.dead_letters.get(ids[0]).step == "pay"
            redriven = client.dead_letters.redrive(ids[0], input={"n": 4})
            assert client.wait(redriven.id).final_output == {"share": 6}
            assert client.dead_letters.resolve(ids[1], 1).status == "completed"
            assert client.dead_letters.purge(ids[2]).status == "failed"
            assert client.dead_letters.redrive_all(all=True).done == 0
            assert client.dead_letters.purge_all(all=True).done == 0

    await asyncio.to_thread(use)
