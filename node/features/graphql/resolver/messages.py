"""The messages between a node and its GraphQL resolver process.

A job starts with `GraphqlJob`, continues with any number of `OperationBatch` and `OperationReplies` pairs, and ends
with `JobDone` or `SubscriptionSpec`. Jobs interleave, and are identified by number.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec import Struct

CURSOR_OPERATION: Final = "getChangesCursor"
"""The only operation outside the HTTP API that the resolver may request."""

Stream = Literal["changes", "events", "logs"]


class LoadOpenApi(Struct, frozen=True, array_like=True, tag=1):
    """The first message: the node's OpenAPI document."""

    openapi: bytes


class ChangeBatch(Struct, frozen=True, array_like=True):
    """The input for one message of the `changes` subscription.

    `looks` says which of `queues` and `members` to read. `seen` is `JobDone.seen` of the previous message.
    """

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
    """A request to run one GraphQL document. `variables` is JSON.

    The mode `check` only validates, and `read` rejects mutations. A subscription returns `SubscriptionSpec`, unless the
    job has `news`, or has events or log lines as JSON in `items`.
    """

    job: int = 0
    text: str
    operation: str | None = None
    variables: bytes = b""
    request_id: str = ""
    mode: Literal["check", "read", "any"] = "any"
    news: ChangeBatch | None = None
    items: list[bytes] = []


class OperationRequest(Struct, frozen=True, array_like=True, gc=False):
    """A request for an operation of the HTTP API.

    - `path`: the values of the path parameters, in order.
    - `mutation`: its index among the document's mutations, or -1 for a read.
    - `has_key`: the body has its own idempotency key.
    - `lacks_key`: the body has a field for an idempotency key, and leaves it empty.
    - `wants_masks`: the query shows no classified value of the response, so none should be decrypted.
    """

    operation: str
    path: tuple[str, ...] = ()
    query: str = ""
    body: bytes = b""
    content_type: str = "application/json"
    mutation: int = -1
    has_key: bool = False
    wants_masks: bool = False
    lacks_key: bool = False


class OperationReply(Struct, frozen=True, array_like=True, gc=False):
    """An operation's response. If `awaits_approval` is true, the body identifies the pending change request."""

    status: int
    body: bytes
    awaits_approval: bool = msgspec.field(default=False, name="is_held")


class OperationBatch(Struct, frozen=True, array_like=True, tag=3):
    """The requests for one level of a query. Any that takes longer than `timeout_s` gets a problem response."""

    job: int
    requests: list[OperationRequest]
    timeout_s: float | None


class OperationReplies(Struct, frozen=True, array_like=True, tag=4):
    """The replies to an `OperationBatch`, in the order of its requests."""

    job: int
    replies: list[OperationReply]


class CancelGraphqlJob(Struct, frozen=True, array_like=True, tag=5):
    """Cancels a job whose result is no longer needed."""

    job: int


class ResolverReady(Struct, frozen=True, array_like=True, tag=6):
    """Tells the node that the schema has been built."""


class GraphqlResult(Struct, frozen=True, array_like=True):
    """The parts of a GraphQL response, as JSON.

    Each part may be empty. If `data` is empty, nothing ran, and `refusal` is the error code.
    """

    data: bytes = b""
    errors: bytes = b""
    cost: int | None = None
    refusal: str = ""
    truncated: tuple[str, ...] = ()


class JobDone(Struct, frozen=True, array_like=True, tag=7):
    """The end of a job, with one result, or one for each item.

    `fault` is the location of an internal error, for the log. The other fields apply to jobs with `news`:
    - `seen`: a digest of each polled field, which is empty if the caller may not read the field.
    - `has_news`: false if the message contains only its cursor.
    - `is_partial`: true if some objects could not be read.
    """

    job: int
    results: list[GraphqlResult]
    seen: dict[str, bytes] = {}
    has_news: bool = True
    is_partial: bool = False
    fault: str = ""


class SubscriptionSpec(Struct, frozen=True, array_like=True, tag=8):
    """Describes the stream that a subscription follows.

    Subscriptions that differ only in `after` have the same `key`. For `changes`, `selected` holds the selected field
    names, plus `status` if the response depends on running attempts. `things_max` is the number of objects that fit in
    one message.
    """

    job: int
    stream: Stream
    key: bytes
    arguments: dict[str, str]
    selected: frozenset[str] = frozenset()
    things_max: int = 0


ToProcess = LoadOpenApi | GraphqlJob | OperationReplies | CancelGraphqlJob
FromProcess = ResolverReady | OperationBatch | JobDone | SubscriptionSpec
