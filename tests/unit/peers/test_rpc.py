"""Tests RPC requests, responses and streams between two nodes in one process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from node.authorization.caller import Caller, acting_as, current_caller
from node.errors import (
    Conflict,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    Problem,
    RequestInvalid,
    ThaiyyalError,
    TooLarge,
    Unavailable,
)
from node.errors.serialization import SerializedError, deserialize_error, serialize_error
from node.peers import PeerRpc, PeerSettings, TrafficClass
from node.peers.rpc_messages import RpcResponse, StreamChunk, encode
from tests.transcripts import transcribed
from tests.unit.peers.rig import mesh, quick
from tests.waiting import until


class Pair:
    """Two nodes, `a` calling, `b` serving."""

    def __init__(self, settings: PeerSettings | None = None, served_max: int = 100) -> None:
        self.a_mesh, self.b_mesh = mesh("a", settings=settings), mesh("b", settings=settings)
        self.a = PeerRpc(self.a_mesh, link_wait_s=1.0)
        self.b = PeerRpc(self.b_mesh, served_max=served_max)

    async def __aenter__(self) -> Pair:
        self.a_mesh.set_address("b", f"127.0.0.1:{await self.b_mesh.listen('127.0.0.1', 0)}")
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.a.close()
        await self.b.close()
        await self.a_mesh.close()
        await self.b_mesh.close()

    def cut(self) -> None:
        """Break the connection and prevent reconnecting."""
        self.b_mesh.refuse("a")


async def echo(caller: str, payload: bytes) -> bytes:
    return caller.encode() + b":" + payload


def raising(error: Exception) -> Callable[[str, bytes], Awaitable[bytes]]:
    async def handler(caller: str, payload: bytes) -> bytes:
        raise error

    return handler


class Hanging:
    """A handler that waits until it is cancelled."""

    def __init__(self) -> None:
        self.started = asyncio.Event()
        self.cancelled = asyncio.Event()

    async def __call__(self, caller: str, payload: bytes) -> bytes:
        self.started.set()
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled.set()
        return b""


async def test_a_call_dials_on_demand_and_is_answered() -> None:
    async with Pair() as pair:
        pair.b.serve("echo", echo)
        assert await pair.a.call("b", "echo", b"hello", timeout_s=5) == b"a:hello"


async def test_concurrent_calls_each_get_their_own_response() -> None:
    async with Pair() as pair:
        pair.b.serve("echo", echo)
        payloads = [str(number).encode() for number in range(100)]
        answers = await asyncio.gather(*(pair.a.call("b", "echo", each, timeout_s=5) for each in payloads))
        assert answers == [b"a:" + each for each in payloads]
        assert pair.a.stats().pending == 0


async def test_a_large_payload_is_delivered() -> None:
    async with Pair() as pair:
        pair.b.serve("echo", echo)
        payload = bytes(range(256)) * 3500  # 896 kB: in several pieces
        assert await pair.a.call("b", "echo", payload, timeout_s=5) == b"a:" + payload


async def test_a_payload_over_the_bound_is_refused_at_both_sides() -> None:
    async def long(caller: str, payload: bytes) -> bytes:
        return bytes(1 << 20)

    async with Pair() as pair:
        pair.b.serve("echo", echo)
        pair.b.serve("long", long)
        at_bound = bytes((1 << 20) - 1024)
        with pytest.raises(TooLarge):
            await pair.a.call("b", "echo", at_bound + b".", timeout_s=5)
        with pytest.raises(TooLarge, check=transcribed("echo")):
            await pair.a.call("b", "echo", at_bound, timeout_s=5)  # the response is longer
        with pytest.raises(TooLarge, check=transcribed()):
            await pair.a.call("b", "long", b"", timeout_s=5)


@pytest.mark.parametrize(
    ("error", "fields"),
    [
        (
            Overloaded("full", limit="queue_max", retry_after_s=2.5),
            {"limit": "queue_max", "retry_after_s": 2.5},
        ),
        (NotLeader("not me", leader_id="c"), {"leader_id": "c"}),
        (NotLeader("not me"), {"leader_id": None}),
        (
            RequestInvalid(
                "bad", code="graph", status=400, problems=[Problem("nodes[1]", "odd", "x"), Problem("", "y")]
            ),
            {
                "detail_code": "graph",
                "status": 400,
                "problems": (Problem("nodes[1]", "odd", "x"), Problem("", "y")),
            },
        ),
        (Conflict("ended"), {}),
        (OutcomeUnknown("who knows"), {}),
    ],
    ids=lambda value: type(value).__name__,
)
async def test_an_error_round_trips_with_all_its_fields(
    error: ThaiyyalError, fields: dict[str, object]
) -> None:
    async with Pair() as pair:
        pair.b.serve("fail", raising(error))
        with pytest.raises(type(error)) as caught:
            await pair.a.call("b", "fail", b"", timeout_s=5)
        assert type(caught.value) is type(error)
        assert caught.value.message == str(caught.value) == error.message
        assert caught.value.code == error.code
        assert {name: getattr(caught.value, name) for name in fields} == fields


def test_an_error_of_an_unknown_class_is_its_nearest_known_base_and_keeps_its_code() -> None:
    error = deserialize_error(
        SerializedError(1, ["token_used", "conflict", "internal"], "used up", {"uses": 3})
    )
    assert type(error) is Conflict
    assert (error.code, error.message, error.http_status, error.definite) == (
        "token_used",
        "used up",
        409,
        True,
    )


def test_an_error_without_its_fields_gets_their_defaults() -> None:
    error = deserialize_error(SerializedError(1, ["overloaded"], "full", {}))
    assert isinstance(error, Overloaded)
    assert (error.limit, error.retry_after_s) == ("", 1.0)
    assert deserialize_error(SerializedError(1, [], "?", {})).code == "internal"


def test_remote_error_fields_cannot_overwrite_internal_attributes() -> None:
    error = deserialize_error(
        SerializedError(
            1, ["conflict"], "no", {"__class__": 1, "args": 2, "definite": False, "a b": 3, "ok": 4}
        )
    )
    assert vars(error) == {"message": "no", "ok": 4}
    assert error.definite


def test_unserializable_error_fields_are_dropped() -> None:
    error = Conflict("no")
    error.cause = object()  # type: ignore[attr-defined]
    error.why = ["a", "b"]  # type: ignore[attr-defined]
    assert serialize_error(1, error).fields == {"why": ["a", "b"]}


async def test_any_other_exception_of_a_handler_is_an_internal_error_without_its_text(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with Pair() as pair:
        pair.b.serve("fail", raising(ValueError("secret")))
        with pytest.raises(ThaiyyalError) as caught:
            await pair.a.call("b", "fail", b"", timeout_s=5)
        assert caught.value.code == "internal"
        assert "secret" not in caught.value.message
        assert "secret" in caplog.text


async def test_an_unknown_method_is_definitely_unavailable_and_says_to_upgrade() -> None:
    async with Pair() as pair:
        with pytest.raises(Unavailable, check=transcribed("b", "1.0", "engine.start")):
            await pair.a.call("b", "engine.start", b"", timeout_s=5)


async def test_a_call_to_an_unknown_node_is_definitely_unavailable() -> None:
    async with Pair() as pair:
        with pytest.raises(Unavailable, check=transcribed("z")):
            await pair.a.call("z", "echo", b"", timeout_s=0.05)


async def test_a_call_to_a_removed_node_is_refused_at_once() -> None:
    async with Pair() as pair:
        pair.a_mesh.refuse("b")
        with pytest.raises(Unavailable, match="removed"):
            await pair.a.call("b", "echo", b"", timeout_s=None)


async def test_a_call_to_itself_runs_the_handler_and_raises_as_it_does() -> None:
    async with Pair() as pair:
        pair.a.serve("echo", echo)
        pair.a.serve("fail", raising(Conflict("no")))
        pair.a.serve("hang", hanging := Hanging())
        assert await pair.a.call("a", "echo", b"x", timeout_s=1) == b"a:x"
        with pytest.raises(Conflict):
            await pair.a.call("a", "fail", b"", timeout_s=1)
        with pytest.raises(OutcomeUnknown):
            await pair.a.call("a", "hang", b"", timeout_s=0.02)
        assert hanging.cancelled.is_set()
        with pytest.raises(Unavailable, check=transcribed()):
            await pair.a.call("a", "nothing", b"", timeout_s=1)


async def test_a_timed_out_call_has_an_unknown_outcome_and_its_handler_is_cancelled() -> None:
    async with Pair() as pair:
        pair.b.serve("hang", hanging := Hanging())
        pair.b.serve("echo", echo)
        await pair.a.call("b", "echo", b"", timeout_s=5)
        with pytest.raises(OutcomeUnknown, check=transcribed("hang", "0.05 s")):
            await pair.a.call("b", "hang", b"", timeout_s=0.05)
        await asyncio.wait_for(hanging.cancelled.wait(), 5)
        await until(lambda: pair.b.stats().served_now == 0, timeout_s=5)


async def test_cancelling_a_call_cancels_its_handler() -> None:
    async with Pair() as pair:
        pair.b.serve("hang", hanging := Hanging())
        calling = asyncio.create_task(pair.a.call("b", "hang", b"", timeout_s=None))
        await hanging.started.wait()
        calling.cancel()
        with pytest.raises(asyncio.CancelledError):
            await calling
        await asyncio.wait_for(hanging.cancelled.wait(), 5)
        assert pair.a.stats().pending == 0


async def test_a_disconnect_during_a_call_gives_an_unknown_outcome_and_cancels_the_handler() -> None:
    async with Pair() as pair:
        pair.b.serve("hang", hanging := Hanging())
        calling = asyncio.create_task(pair.a.call("b", "hang", b"", timeout_s=None))
        await hanging.started.wait()
        pair.cut()
        with pytest.raises(OutcomeUnknown, check=transcribed("hang")):
            await asyncio.wait_for(calling, 5)
        await asyncio.wait_for(hanging.cancelled.wait(), 5)
        with pytest.raises(Unavailable):
            await pair.a.call("b", "hang", b"", timeout_s=0.1)


async def test_calls_over_the_bound_are_overloaded() -> None:
    async with Pair(served_max=2) as pair:
        pair.b.serve("hang", Hanging())
        calling = [asyncio.create_task(pair.a.call("b", "hang", b"", timeout_s=None)) for _ in range(2)]
        await until(lambda: pair.b.stats().served_now == 2)
        with pytest.raises(Overloaded) as caught:
            await pair.a.call("b", "hang", b"", timeout_s=5)
        assert caught.value.limit == "calls.served_max"
        for each in calling:
            each.cancel()
        await asyncio.wait(calling)
        await until(lambda: pair.b.stats().served_now == 0, timeout_s=5)


async def test_garbage_and_late_responses_are_counted_and_ignored() -> None:
    async with Pair() as pair:
        pair.b.serve("echo", echo)
        await pair.a.call("b", "echo", b"", timeout_s=5)
        for frame in (b"", b"\xc1", b"\x91\x63", b"\x92\x01\xa1x", b"\x84" * 50, encode(RpcResponse(1, b""))):
            assert pair.b_mesh.send("a", TrafficClass.API, frame)
            assert pair.a_mesh.send("b", TrafficClass.API, frame)
        await until(lambda: (pair.a.stats().garbage, pair.a.stats().late) == (5, 1))
        assert await pair.a.call("b", "echo", b"!", timeout_s=5) == b"a:!"


async def test_a_stream_delivers_its_chunks_in_order_and_ends() -> None:
    async def count(caller: str, payload: bytes) -> AsyncIterator[bytes]:
        for number in range(int(payload)):
            yield str(number).encode()

    async with Pair() as pair:
        pair.b.serve_stream("count", count)
        chunks = [chunk async for chunk in pair.a.stream("b", "count", b"500")]
        assert chunks == [str(number).encode() for number in range(500)]
        assert [chunk async for chunk in pair.a.stream("b", "count", b"0")] == []
        pair.a.serve_stream("count", count)
        assert [chunk async for chunk in pair.a.stream("a", "count", b"2")] == [b"0", b"1"]


async def test_a_stream_sends_no_more_than_a_window_ahead_of_its_reader() -> None:
    sent: list[int] = []

    async def endless(caller: str, payload: bytes) -> AsyncIterator[bytes]:
        while True:
            sent.append(len(sent))
            yield b"."

    async with Pair() as pair:
        pair.b.serve_stream("endless", endless)
        chunks = pair.a.stream("b", "endless", b"")
        await anext(chunks)
        await until(lambda: len(sent) == 17)  # 16 in flight, and one waiting on the server
        pair.b.serve("echo", echo)
        await pair.a.call("b", "echo", b"", timeout_s=5)  # a round trip: nothing more came meanwhile
        assert len(sent) == 17
        for _ in range(8):
            await anext(chunks)
        await until(lambda: len(sent) == 25)
        await chunks.aclose()
        await until(lambda: pair.b.stats().served_now == 0, timeout_s=5)


async def test_an_error_in_the_middle_of_a_stream_comes_after_the_chunks_before_it() -> None:
    async def failing(caller: str, payload: bytes) -> AsyncIterator[bytes]:
        yield b"1"
        yield b"2"
        raise Overloaded("enough", limit="chunks_max", retry_after_s=3)

    async with Pair() as pair:
        pair.b.serve_stream("failing", failing)
        heard: list[bytes] = []
        with pytest.raises(Overloaded) as caught:  # noqa: PT012
            async for chunk in pair.a.stream("b", "failing", b""):
                heard.append(chunk)
        assert heard == [b"1", b"2"]
        assert caught.value.retry_after_s == 3
        with pytest.raises(Unavailable, check=transcribed()):
            await anext(pair.a.stream("b", "nothing", b""))


async def test_a_stream_whose_link_breaks_is_unknown_and_its_handler_is_closed() -> None:
    closed = asyncio.Event()

    async def hanging(caller: str, payload: bytes) -> AsyncIterator[bytes]:
        try:
            yield b"1"
            await asyncio.Event().wait()
        finally:
            closed.set()

    async with Pair() as pair:
        pair.b.serve_stream("hanging", hanging)
        chunks = pair.a.stream("b", "hanging", b"")
        assert await anext(chunks) == b"1"
        pair.cut()
        with pytest.raises(OutcomeUnknown):
            await anext(chunks)
        await asyncio.wait_for(closed.wait(), 5)


async def test_responses_wait_for_queue_space_and_all_arrive() -> None:
    async def long(caller: str, payload: bytes) -> bytes:
        return payload * (700 * 1024)

    async with Pair(quick()) as pair:  # a queue of 4 MiB
        pair.b.serve("long", long)
        answers = await asyncio.gather(
            *(pair.a.call("b", "long", bytes([number]), timeout_s=20) for number in range(40))
        )
        assert [answer[:1] for answer in answers] == [bytes([number]) for number in range(40)]
        (status,) = pair.b_mesh.links()
        assert 2 << 20 < status.queued_bytes_peak <= (4 << 20) + 64


async def test_a_call_into_a_full_queue_is_overloaded_and_was_not_sent() -> None:
    async with Pair() as pair:
        pair.b.serve("echo", echo)
        await pair.a.call("b", "echo", b"", timeout_s=5)
        while pair.a_mesh.send("b", TrafficClass.API, bytes(1 << 16)):
            pass  # no await, so the queue cannot drain
        with pytest.raises(Overloaded) as caught:
            await pair.a.call("b", "echo", bytes(1 << 19), timeout_s=5)
        assert caught.value.limit == "links.api.queue_bytes_max"
        assert pair.a.stats().pending == 0
        await until(lambda: pair.b.stats().garbage)  # the queue drains
        assert await pair.a.call("b", "echo", b"x", timeout_s=5) == b"a:x"


async def test_close_ends_pending_and_served_calls() -> None:
    async with Pair() as pair:
        pair.b.serve("hang", hanging := Hanging())
        calling = asyncio.create_task(pair.a.call("b", "hang", b"", timeout_s=None))
        await hanging.started.wait()
        await pair.a.close()
        with pytest.raises(OutcomeUnknown, check=transcribed()):
            await calling
        with pytest.raises(Unavailable, check=transcribed()):
            await pair.a.call("b", "hang", b"", timeout_s=None)
        await pair.b.close()
        assert hanging.cancelled.is_set()
        assert pair.b.stats().served_now == 0


async def test_a_stream_that_ignores_its_window_is_cut_off() -> None:
    async def one(caller: str, payload: bytes) -> AsyncIterator[bytes]:
        yield b"1"
        await asyncio.Event().wait()

    async with Pair() as pair:
        pair.b.serve_stream("one", one)
        chunks = pair.a.stream("b", "one", b"")
        assert await anext(chunks) == b"1"
        (call_id,) = pair.a._outgoing
        for _ in range(20):
            pair.b_mesh.send("a", TrafficClass.API, encode(StreamChunk(call_id, b"more")))
        with pytest.raises(Unavailable, check=transcribed()):
            async for _ in chunks:
                pass
        await until(lambda: pair.b.stats().served_now == 0, timeout_s=5)


async def test_chunks_over_the_bound_end_the_stream_with_an_error() -> None:
    async def long(caller: str, payload: bytes) -> AsyncIterator[bytes]:
        yield bytes(1 << 20)

    async with Pair() as pair:
        pair.b.serve_stream("long", long)
        with pytest.raises(TooLarge):
            await anext(pair.a.stream("b", "long", b""))


async def test_a_call_propagates_the_current_caller() -> None:
    alice = Caller("token:1 (alice)", "acme", "author", "token", "10.0.0.9", "r-1")
    seen: list[Caller | None] = []

    async def handler(peer: str, payload: bytes) -> bytes:
        seen.append(current_caller())
        return b""

    async with Pair() as pair:
        pair.b.serve("who", handler)
        with acting_as(alice):
            await pair.a.call("b", "who", b"", timeout_s=5)
        await pair.a.call("b", "who", b"", timeout_s=5)
    assert seen == [alice, None]
