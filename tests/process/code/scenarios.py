"""Describes each program of `programs/`: how the service behaves, what the test sends, and the expected outcome.

No outcome depends on speed. The service decides each race, by delaying a response until a certain write has arrived.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

NEVER: Final = "a write that no program sends"
RELEASE: Final = "the test's `Release` action"
ALWAYS: Final = 1000
START: Final = "the start of the test"
END: Final = "the end of the execution"
"""Instead of a request, the `after` of an action can be `START` or `END`."""


@dataclass(frozen=True)
class Signal:
    """The test sends a signal with each of the payloads, after the service has received the request `after`."""

    after: str
    name: str
    payloads: Sequence[Any]


@dataclass(frozen=True)
class Cancel:
    """The test cancels the execution, after the service has received the request `after`."""

    after: str


@dataclass(frozen=True)
class Query:
    """The test sends a query."""

    after: str
    name: str


@dataclass(frozen=True)
class Update:
    """The test sends an update, which `starts` the execution if there is none."""

    after: str
    name: str
    payload: Any = None
    starts: bool = False
    is_awaited: bool = True
    """If false, the test continues once the update is stored, and fetches the reply after the execution's end."""


@dataclass(frozen=True)
class Upgrade:
    """The test moves the running execution to the second version of its program."""

    after: str


@dataclass(frozen=True)
class Release:
    """The service sends the responses that are delayed until `RELEASE`."""

    after: str


@dataclass(frozen=True)
class Wait:
    """The test only waits for the request `after`."""

    after: str


type Action = Signal | Cancel | Query | Update | Upgrade | Release | Wait


@dataclass(frozen=True)
class Difference:
    """The effects that another engine has by design. Its status and result must still be the same."""

    reason: str
    effects: Sequence[str]


@dataclass(frozen=True)
class Scenario:
    effects: Sequence[str | set[str]]
    """The writes that take effect, in order. The writes of a set are concurrent."""
    result: Any = None
    """The return value, or for a failed execution the refused request that its error names."""
    status: str = "completed"
    reads: Mapping[str, Sequence[Any]] = field(default_factory=dict)
    """The responses to the first, second and later calls of each read."""
    delayed_until: Mapping[str, str] = field(default_factory=dict)
    """The write that must take effect before the service responds to each of these requests."""
    refusals: Mapping[str, int] = field(default_factory=dict)
    """How often the service refuses each request."""
    attempts: Mapping[str, int] = field(default_factory=dict)
    """How often a request arrives if nothing is killed. By default, no request arrives twice with one key."""
    actions: Sequence[Action] = ()
    replies: Sequence[Any] = ()
    """The results of the queries and updates. An error is `{"error": …}`, with its message or the refused request."""
    in_doubt_after_kill: str = ""
    """A write whose first request is lost, and whose repeat is refused, in an execution that has compensations.

    By design, the refusal proves nothing about the lost request. The compensations therefore wait until an operator
    states that the write had no effect.
    """
    differences: Mapping[str, Difference] = field(default_factory=dict)
    rewritten: Mapping[str, str] = field(default_factory=dict)
    """The workaround of each engine that lacks a construct of the program. The outcome must still be the same."""


_NO_CLEANUP: Final = (
    "DBOS refuses every step of a cancelled workflow, so `finally` and `except` cannot clean up."
)
_NO_CHILD_UNDO: Final = "Only Thaiyyal runs the compensations of a completed child when its parent fails."
_NO_UNDO: Final = "There is no `undo`, so an `except` block calls the compensations."
_NO_BRANCHES: Final = "Concurrent tasks cannot have several steps each, so "
_ACTIVITY_ERROR: Final = (
    "A cancelled activity raises `ActivityError`, so a wrapper converts it to `CancelledError`."
)
_QUOTES: Final = {"quote a": [10], "quote b": [20], "quote c": [30]}

SCENARIOS: Final = {
    # Loops
    "sequence": Scenario(["charge 12", "ship"], ["charge 12 #1", "ship #1"], reads={"price": [12]}),
    "for_loop": Scenario(["pay instalment"] * 3, [f"pay instalment #{number}" for number in (1, 2, 3)]),
    "polling": Scenario(["collect after 3 polls"], 3, reads={"status": ["queued", "running", "ready"]}),
    "retries": Scenario(
        ["charge"],
        ["charge #1", "gave up on notify"],
        refusals={"charge": 2, "notify": ALWAYS},
        attempts={"charge": 3, "notify": 3},
    ),
    "restart": Scenario(
        ["save progress"] * 3,
        321,
        reads={"page 1": [1], "page 2": [20], "page 3": [300]},
        rewritten={
            "dbos": "There is no continue-as-new, so the workflow starts a successor and returns its ID."
        },
    ),
    # Fan-out
    "fan_out": Scenario(
        [{"reserve tea", "reserve milk", "reserve rice"}, "charge 14"],
        [3, 2, 9],
        reads={"price tea": [3], "price milk": [2], "price rice": [9]},
    ),
    "gather_errors": Scenario([{"mail ann", "mail cy"}], [True, False, True], refusals={"mail bob": ALWAYS}),
    "one_at_a_time": Scenario(
        ["drain a", "upgrade a", "drain b", "upgrade b"],
        ["upgrade a #1", "upgrade b #1"],
        rewritten={"dbos": _NO_BRANCHES + "they are child workflows, and a queue replaces the semaphore."},
    ),
    "task_group": Scenario(
        ["book flight 7", "book room 4"],
        ["book room 4 #1", "book flight 7 #1"],
        reads={"find hotel": ["room 4"], "find flight": ["flight 7"]},
        delayed_until={"find hotel": "book flight 7"},
        rewritten={"dbos": _NO_BRANCHES + "they are child workflows."},
    ),
    "task_group_failure": Scenario(
        ["reject"],
        {"failures": 1, "sibling_cancelled": True},
        delayed_until={"credit": NEVER},
        refusals={"fraud": ALWAYS},
        rewritten={"temporal": _ACTIVITY_ERROR},
    ),
    # Races and timeouts
    "race": Scenario(
        ["buy at 20"],
        {"price": 20, "losers": 2},
        reads=_QUOTES,
        delayed_until={"quote a": NEVER, "quote c": "buy at 20"},
    ),
    "as_completed": Scenario(
        ["show 30", "show 10", "show 20"],
        [30, 10, 20],
        reads=_QUOTES,
        delayed_until={"quote a": "show 30", "quote b": "show 10"},
        rewritten={"dbos": "There is no durable `as_completed`, so a loop calls `DBOS.asyncio_wait`."},
    ),
    "call_timeout": Scenario(
        ["convert at 83"],
        83,
        reads={"cached rate": [83]},
        delayed_until={"live rate": NEVER},
        rewritten={
            "dbos": "`asyncio.timeout` is not durable, so `DBOS.asyncio_wait` has the timeout.",
            "temporal": _ACTIVITY_ERROR,
        },
    ),
    # Signals
    "signal_timeout": Scenario(["remind", "book 40"], 40, actions=[Signal("remind", "paid", [40])]),
    "signals": Scenario(
        ["open cart", "add tea", "add milk"],
        ["tea", "milk"],
        actions=[Signal("open cart", "item", ["tea", "milk"]), Signal("add milk", "item", ["checkout"])],
    ),
    # Failures and sagas
    "saga": Scenario(
        ["reserve", "charge", "undo charge #1", "undo reserve #1"],
        "ship",
        "failed",
        refusals={"ship": ALWAYS},
        in_doubt_after_kill="ship",
        rewritten={"dbos": _NO_UNDO, "temporal": _NO_UNDO},
    ),
    "try_finally": Scenario(["lock", "unlock"], "migrate", "failed", refusals={"migrate": ALWAYS}),
    # Children
    "children": Scenario([{"pack a", "pack b"}, "ship 7 kg"], [2, 5], reads={"weigh a": [2], "weigh b": [5]}),
    "child_failure": Scenario(
        ["pack a", "unpack a", "apologize"],
        "apologize #1",
        refusals={"weigh a": ALWAYS},
        rewritten={"dbos": _NO_UNDO, "temporal": _NO_UNDO},
    ),
    "failure_after_child": Scenario(
        ["pack a", "unpack a"],
        "ship",
        "failed",
        reads={"weigh a": [2]},
        refusals={"ship": ALWAYS},
        in_doubt_after_kill="ship",
        differences=dict.fromkeys(("dbos", "temporal"), Difference(_NO_CHILD_UNDO, ["pack a"])),
    ),
    # Cancellation
    "cancel_task": Scenario(
        ["unsubscribe", "report"],
        True,
        delayed_until={"changes": NEVER},
        actions=[Signal("changes", "stop", ["enough"])],
        rewritten={
            "dbos": _NO_BRANCHES + "the workflow itself cleans up after the cancelled step.",
            "temporal": _ACTIVITY_ERROR,
        },
    ),
    "cancel_write": Scenario(
        ["upload", "report"],
        "report #1",
        delayed_until={"upload": "report"},
        actions=[Signal("upload", "stop", ["enough"])],
    ),
    "cancel_execution": Scenario(
        ["reserve"], status="cancelled", delayed_until={"stock": NEVER}, actions=[Cancel("stock")]
    ),
    "cancel_cleanup": Scenario(
        ["lock", "unlock"],
        status="cancelled",
        delayed_until={"stock": NEVER},
        actions=[Cancel("stock")],
        differences={"dbos": Difference(_NO_CLEANUP, ["lock"])},
    ),
    "cancel_parent": Scenario(
        ["pack a", "unpack a"],
        status="cancelled",
        delayed_until={"weigh a": NEVER},
        actions=[Cancel("weigh a")],
        differences={"dbos": Difference(_NO_CLEANUP, ["pack a"])},
    ),
}
