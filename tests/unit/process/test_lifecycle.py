"""Tests that a node stops when an essential task fails, or when it leaves the cluster."""

from __future__ import annotations

import asyncio
import logging

import pytest

from node.process.failures import FailureRemedy, PeerFailed
from node.process.lifecycle import NodeLifecycle, handle_loop_exception
from node.supervision.supervisor import FaultTrap
from tests.transcripts import transcribed


async def _goes_on() -> None:
    await asyncio.Event().wait()


async def _fails() -> None:
    raise ValueError("ours")


async def test_a_failed_component_stops_the_node_and_is_named() -> None:
    parts = NodeLifecycle()
    parts.run("gossip", _goes_on())
    assert not parts.has_ended
    parts.run("control", _fails())
    with pytest.raises(PeerFailed, check=transcribed("ValueError", "ours")):
        await parts.wait_failed()
    assert parts.has_ended
    await parts.aclose()


async def test_tasks_stop_before_their_dependencies_close_even_on_errors() -> None:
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


async def test_a_node_that_left_the_cluster_exits_without_an_error() -> None:
    parts = NodeLifecycle()
    parts.run("gossip", _goes_on())
    parts.left.set()
    await parts.wait_failed()
    await parts.aclose()


async def test_a_closed_connection_is_ignored_but_a_failing_callback_is_trapped(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    loop, trap = asyncio.get_running_loop(), FaultTrap(lambda: None)
    closed = RuntimeError("unable to perform operation on <TCPTransport closed=True>; the handler is closed")
    handle_loop_exception(
        trap, loop, {"message": "Fatal error on SSL protocol", "exception": closed, "protocol": 1}
    )
    assert [record.levelname for record in caplog.records] == ["INFO"]
    handle_loop_exception(trap, loop, {"exception": ZeroDivisionError(), "handle": 1})
    assert [record.levelname for record in caplog.records] == ["INFO", "ERROR"]
    with pytest.raises(ZeroDivisionError):
        await trap.run()


async def test_a_service_can_stop_the_node_deliberately() -> None:
    async def gives_up() -> None:
        raise PeerFailed("this node was removed", FailureRemedy.DATA)

    async with NodeLifecycle() as parts:
        parts.supervise("advice", gives_up)
        with pytest.raises(PeerFailed) as failed:
            await parts.wait_failed()
    assert failed.value.remedy is FailureRemedy.DATA
