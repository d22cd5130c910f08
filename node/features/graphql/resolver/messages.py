"""Between a node and its GraphQL process. A job is a conversation: `Job`, any number of `Ask` and `Replies`, and then
`Done` or `Subscribed`. Jobs interleave, and are told apart by their numbers."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec import Struct

CURSOR_OPERATION: Final = "getChangesCursor"
"""The one operation that the process may ask for beside those of the HTTP API."""

Stream = Literal["changes", "events", "logs"]


class LoadOpenApi(Struct, frozen=True, array_like=True, tag=1):
    """The first message: the node's OpenAPI document."""

    openapi: bytes


class ChangeBatch(Struct, frozen=True, array_like=True):
    """What one message of `changes` is made of. `looks`: those of `queues` and `members` that are to be read; `seen`:
    `Done.seen` of the message before."""

    cursor: str
    missed: bool = False
    executions: list[str] = []
    dead_letters: list[str] = []
    dead_letters_gone: list[str] = []
    workflows: list[str] = []
    workflows_gone: list[str] = []
    looks: list[str] = []
    seen: dict[str, bytes] = {}


class GraphqlJob(Struct, frozen=True, array_like=True, kw_only=True, tag=2):
    """One document. `variables` is JSON. `check` runs nothing; `read` refuses mutations. A subscription is answered by
    `Subscribed`, unless it comes with `news`, or with `items`, the JSON of events or of lines."""

    job: int = 0
    text: str
    operation: str | None = None
    variables: bytes = b""
    request_id: str = ""
    mode: Literal["check", "read", "any"] = "any"
    news: ChangeBatch | None = None
    items: list[bytes] = []


class OperationRequest(Struct, frozen=True, array_like=True, gc=False):
    """An operation of the HTTP API. `path`: the values of its variable parts, in their order. `mutation`: its place
    among those of the document; -1: it only reads. `has_key`: its body has an idempotency key of its own.
    `wants_masks`: no marked value of the answer is shown, so none is to be opened."""

    operation: str
    path: tuple[str, ...] = ()
    query: str = ""
    body: bytes = b""
    content_type: str = "application/json"
    mutation: int = -1
    has_key: bool = False
    wants_masks: bool = False


class OperationReply(Struct, frozen=True, array_like=True, gc=False):
    """`is_held`: the call waits until others have agreed, and the body says where."""

    status: int
    body: bytes
    awaits_approval: bool = msgspec.field(default=False, name="is_held")


class OperationBatch(Struct, frozen=True, array_like=True, tag=3):
    """One level of a query. What is not answered within `timeout_s` is answered with a problem."""

    job: int
    requests: list[OperationRequest]
    timeout_s: float | None


class OperationReplies(Struct, frozen=True, array_like=True, tag=4):
    """In the order of the requests."""

    job: int
    replies: list[OperationReply]


class CancelGraphqlJob(Struct, frozen=True, array_like=True, tag=5):
    """Nobody waits for it any more."""

    job: int


class ResolverReady(Struct, frozen=True, array_like=True, tag=6):
    """The schema is made."""


class GraphqlResult(Struct, frozen=True, array_like=True):
    """Parts of an answer, as JSON; each may be empty. Without `data` nothing has run, and `refusal` is the code."""

    data: bytes = b""
    errors: bytes = b""
    cost: int | None = None
    refusal: str = ""


class JobDone(Struct, frozen=True, array_like=True, tag=7):
    """One result, or one for each item. Of `news`: `seen` stands for what was looked at, and is empty for what the
    caller may not see; `has_news` is false when there is nothing in the message but its cursor, and `is_partial` true
    when things could not be read. `fault`: where our own code has failed, for the log."""

    job: int
    results: list[GraphqlResult]
    seen: dict[str, bytes] = {}
    has_news: bool = True
    is_partial: bool = False
    fault: str = ""


class SubscriptionSpec(Struct, frozen=True, array_like=True, tag=8):
    """What a subscription follows. `key` is the same for all that differ in `after` at most. Of `changes`: `selected`
    has the names of its fields, and `status` where the answer depends on what runs; `things_max` fit into a message."""

    job: int
    stream: Stream
    key: bytes
    arguments: dict[str, str]
    selected: frozenset[str] = frozenset()
    things_max: int = 0


ToProcess = LoadOpenApi | GraphqlJob | OperationReplies | CancelGraphqlJob
FromProcess = ResolverReady | OperationBatch | JobDone | SubscriptionSpec
