"""The exceptions of the client."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from thaiyyal._transport.failover import parse_failover_hint
from thaiyyal.workflows.errors import Rejected


class ClientError(Exception):
    """The base class of the client's exceptions."""

    update_key: str | None = None
    """The idempotency key, if the exception comes from an update. Sending the update again with it is safe."""


class Unreachable(ClientError):
    """Raised if no node responds.

    A start may still have been accepted, so retry it with the same idempotency key.
    """


class Untrusted(Unreachable):
    """Raised if the node's certificate has an unknown CA. Trust it with `Client(ca=…)` or `THAIYYAL_CA`."""


class ApprovalRequired(ClientError):
    """Raised if a policy requires other people to approve the call, which has had no effect yet.

    The cluster executes the call automatically once it is approved. Use `client.approvals.wait(error.request)` to wait
    for that.

    - `request`: the id of the change request, such as `rq-17`.
    - `waits_for`: the required approvals, such as `("1 of finance",)`.
    - `resource`: the affected resource, such as `workflow payout`.
    - `until`: the time at which the request expires.
    - `send_again`: you must resend the call after approval. The cluster did not store it, because it contains a secret
      or targets a single node.
    - `not_urgent`: the reason why a requested urgent override was refused.
    """

    def __init__(self, held: Mapping[str, Any], *, not_urgent: str = "") -> None:
        self.send_again: bool = bool(held.get("send_again"))
        self.not_urgent = not_urgent
        self.request: str = str(held.get("request", ""))
        self.waits_for: tuple[str, ...] = tuple(held.get("waits_for", ()))
        self.resource: str = str(held.get("thing", ""))
        self.until: str = str(held.get("until", ""))
        super().__init__(
            f"{self.resource} needs approval from {' and '.join(self.waits_for)} "
            f"(change request {self.request}, expires {self.until})"
        )


class ApiError(ClientError):
    """Raised if the node rejects a request.

    `code` is a stable error code, `what_to_do` suggests a fix, and `problems` locates each invalid value.
    """

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        self.status = status
        self.code: str = str(problem.get("code", "unknown"))
        self.title: str = str(problem.get("title", f"HTTP {status}"))
        self.detail: str = str(problem.get("detail", ""))
        self.what_to_do: str = str(problem.get("what_to_do", ""))
        self.problems: list[Mapping[str, Any]] = list(problem.get("problems", ()))
        self.request_id: str = str(problem.get("request_id", ""))
        self.retry_after_s: float | None = problem.get("retry_after_s")
        self.limit: str | None = problem.get("limit")  # the limit that a 429 hit
        self.position: int | None = problem.get("position")  # zero-based offset in an invalid expression
        self.last_event: int | None = problem.get("last_event")  # set if a later event was requested
        self.region, self.failover_addresses = parse_failover_hint(
            problem
        )  # failover hint of a cut-off region
        # `MutationApprovalRequired` has two bases
        ClientError.__init__(self, f"{self.code}: {self.detail or self.title}")


class HandlerRejected(ApiError, Rejected):  # type: ignore[misc]  # Both bases declare `retry_after_s`.
    """Raised if a handler rejects an update or a query. `code` and `message` are those that the handler has chosen."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        ApiError.__init__(self, status, problem)
        Rejected.__init__(self, self.detail, code=str(self.problems[0]["code"]))


class UpdateTimeout(ClientError):
    """Raised if an update has no reply in time. The update is durable and continues, and `detail` says what delays it.

    To fetch the reply, call `client.update_result(error.execution_id, error.name, error.update_key)`.
    """

    update_key: str

    def __init__(self, execution_id: str, name: str, key: str, detail: str) -> None:
        super().__init__(f"update {name} with the idempotency key {key} is still pending: {detail}")
        self.execution_id, self.name, self.update_key, self.detail = execution_id, name, key, detail


class NotRecorded(ApiError):
    """Raised if the recording of an execution does not cover the requested event.

    `last_event` is the last event that it covers, or 0. If the cause is that the replay diverged from the history,
    `exact_until` is the first event that differs.
    """

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(status, problem)
        self.exact_until: int | None = problem.get("exact_until")


def error_of(status: int, problem: Mapping[str, Any]) -> ApiError:
    """Return the exception for a problem document."""
    match problem:
        case {"code": "not_recorded"}:
            return NotRecorded(status, problem)
        case {"code": "update_rejected", "problems": [{"code": _}]} | {
            "code": "update_failed" | "query_failed",
            "problems": [{"path": "payload", "code": _}],
        }:
            return HandlerRejected(status, problem)
    return ApiError(status, problem)
