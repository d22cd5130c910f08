"""What the client raises."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from thaiyyal._transport.failover import parse_failover_hint


class ClientError(Exception):
    """Base of what the client raises."""


class Unreachable(ClientError):
    """No address answered. For a start: it may have been accepted; repeat it with the same idempotency key."""


class Untrusted(Unreachable):
    """The node shows a certificate of a CA that this machine does not know: `Client(ca=…)` or THAIYYAL_CA names it."""


class WaitsForAgreement(ClientError):
    """Nothing has been done yet: by a rule others have to agree first. Then the cluster carries the call out by itself;
    `client.decisions.wait(error.request)` waits for that.

    `request` is its id, `rq-17`; `waits_for` who has to agree, `("1 of finance",)`; `thing` what it is about, `workflow
    payout`; `until` the time after which it is forgotten. With `send_again` the cluster has not kept the call, as it
    holds a secret or is for one node: send it again when they have agreed. `not_urgent`: why it could not go ahead,
    although that was asked for.
    """

    def __init__(self, held: Mapping[str, Any], *, not_urgent: str = "") -> None:
        self.send_again: bool = bool(held.get("send_again"))
        self.not_urgent = not_urgent
        self.request: str = str(held.get("request", ""))
        self.waits_for: tuple[str, ...] = tuple(held.get("waits_for", ()))
        self.thing: str = str(held.get("thing", ""))
        self.until: str = str(held.get("until", ""))
        super().__init__(
            f"{self.thing} waits for {' and '.join(self.waits_for)}: {self.request}, until {self.until}"
        )


class ApiError(ClientError):
    """The node refused. `code` is stable; `what_to_do` says what to do; `problems` name places."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        self.status = status
        self.code: str = str(problem.get("code", "unknown"))
        self.title: str = str(problem.get("title", f"HTTP {status}"))
        self.detail: str = str(problem.get("detail", ""))
        self.what_to_do: str = str(problem.get("what_to_do", ""))
        self.problems: list[Mapping[str, Any]] = list(problem.get("problems", ()))
        self.request_id: str = str(problem.get("request_id", ""))
        self.retry_after_s: float | None = problem.get("retry_after_s")
        self.limit: str | None = problem.get("limit")  # that was met, of a 429
        self.position: int | None = problem.get("position")  # in a wrong expression, from 0
        self.last_event: int | None = problem.get("last_event")  # where a later one was asked for
        self.region, self.elsewhere = parse_failover_hint(
            problem
        )  # of a region that is cut off: who takes changes
        ClientError.__init__(self, f"{self.code}: {self.detail or self.title}")  # MutationWaits has two bases


class NotRecorded(ApiError):
    """The recording of the execution does not reach this event. `last_event` is the last that it does reach, 0 where
    there is none; `exact_until` the first that is computed otherwise than it happened, if that is why."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(status, problem)
        self.exact_until: int | None = problem.get("exact_until")
