"""A node skips the per-task checks of policies and linked secrets only while it knows of none."""

import asyncio
from types import SimpleNamespace

import msgspec

from node.cluster.vault_rows import VaultRows, VaultRowsResponse


def test_only_a_fetch_that_finds_something_ends_the_fast_path():
    responses = [VaultRowsResponse(1, []), VaultRowsResponse(2, [], ("a policy",)), VaultRowsResponse(2, [])]

    async def call(*_, **__):
        return msgspec.msgpack.encode(responses.pop(0))

    rows = VaultRows(None, SimpleNamespace(call=call, is_cut_off=lambda: False), None)
    for tenant, holds_nothing in (("one", True), ("one", False), ("other", False)):
        asyncio.run(rows.catch_up(tenant))
        assert rows.holds_nothing() is holds_nothing
