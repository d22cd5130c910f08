"""What ends a node: a part of it, a fault in its event loop, or that it has left its cluster."""

from __future__ import annotations

import asyncio
import logging

import pytest

from node.process.failures import PeerFailed
from node.process.lifecycle import NodeLifecycle
from tests.transcripts import transcribed


async def _goes_on() -> None:
    await asyncio.Event().wait()


async def _fails() -> None:
    raise ValueError("ours")


async def test_a_part_that_ends_ends_the_node_by_its_name() -> None:
    parts = NodeLifecycle()
    parts.run("gossip", _goes_on())
    assert not parts.has_ended
    parts.run("control", _fails())
    with pytest.raises(PeerFailed, check=transcribed("ValueError", "ours")):
        await parts.wait_failed()
    assert parts.has_ended
    await parts.aclose()


async def test_work_ends_before_what_it_needs_is_closed_whatever_fails_there() -> None:
    heard: list[str] = []

    async def works() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            heard.append("the work has ended")

    def fails() -> None:
        heard.append("what came last is closed")
        raise OSError("it does not close")

    parts = NodeLifecycle()
    parts.callback(heard.append, "what came first is closed")
    parts.run("work", works())
    parts.callback(fails)
    await asyncio.sleep(0)
    with pytest.raises(OSError, match="it does not close"):
        await parts.aclose()
    assert heard == ["what came last is closed", "the work has ended", "what came first is closed"]


async def test_who_has_left_the_cluster_ends_without_an_error() -> None:
    parts = NodeLifecycle()
    parts.run("gossip", _goes_on())
    parts.left.set()
    await parts.wait_failed()
    await parts.aclose()


async def test_a_connection_that_was_closed_already_is_no_error_and_a_callback_that_fails_ends_the_node(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    loop, parts = asyncio.get_running_loop(), NodeLifecycle()
    closed = RuntimeError("unable to perform operation on <TCPTransport closed=True>; the handler is closed")
    parts.on_loop_exception(
        loop, {"message": "Fatal error on SSL protocol", "exception": closed, "protocol": 1}
    )
    assert [record.levelname for record in caplog.records] == ["INFO"]
    parts.on_loop_exception(loop, {"exception": ValueError("ours"), "handle": 1})
    assert [record.levelname for record in caplog.records] == ["INFO", "ERROR"]
    with pytest.raises(PeerFailed, check=transcribed()):
        await parts.wait_failed()
