"""Describes the programs with handlers, patches and requests to other executions. They do not run on DBOS."""

from __future__ import annotations

from typing import Final

from tests.process.code.scenarios import (
    END,
    NEVER,
    RELEASE,
    START,
    Difference,
    Query,
    Release,
    Scenario,
    Signal,
    Update,
    Upgrade,
    Wait,
)

_LOCK: Final = "Handlers run concurrently, so each takes a lock."
_FINISHED: Final = "The workflow waits for `all_handlers_finished`."
_PATCH_IN_LOOP: Final = (
    "Once `patched` was false in a replay, it stays false until the workflow continues as new."
)

HANDLER_SCENARIOS: Final = {
    # Queries and updates
    "query": Scenario(
        ["ship"],
        "ship #1",
        delayed_until={"stock": RELEASE},
        actions=[Query("stock", "stage"), Release("stock"), Query(END, "stage")],
        replies=["checking stock", "shipped"],
    ),
    "update_rejection": Scenario(
        ["open cart", "add tea", "add milk"],
        ["tea", "milk"],
        actions=[
            *(Update("open cart", "add", item) for item in ("tea", "tea", "milk")),
            Query("add milk", "contents"),
            Signal("add milk", "checkout", [None]),
        ],
        replies=[1, {"error": "tea is in the cart"}, 2, ["tea", "milk"]],
    ),
    "update_failure": Scenario(
        ["open cart", "add milk"],
        ["milk"],
        refusals={"add tea": 1},
        actions=[
            *(Update("open cart", "add", item) for item in ("tea", "milk")),
            Signal("add milk", "checkout", [None]),
        ],
        replies=[{"error": "add tea"}, 1],
    ),
    "update_with_start": Scenario(
        ["book 5", "book 7"],
        12,
        actions=[Update(START, "deposit", amount, starts=True) for amount in (5, 7)],
        replies=[5, 12],
    ),
    "updates_in_turn": Scenario(
        ["open account", "book 1", "book 2", "book 9"],
        12,
        delayed_until={"book 1": RELEASE},
        actions=[
            *(Update("open account", "deposit", amount, is_awaited=False) for amount in (1, 2, 9)),
            Release("book 1"),
        ],
        replies=[1, 3, 12],
        rewritten={"temporal": _LOCK},
    ),
    # Signal handlers, and the end of the function
    "wait_condition": Scenario(
        ["remind", "publish"],
        ["ann", "bob"],
        actions=[Signal("remind", "approve", ["ann", "ann", "bob"])],
    ),
    "handler_before_end": Scenario(
        ["subscribe", "refund", "confirm refund #1"],
        "closed",
        delayed_until={"refund": RELEASE},
        actions=[Update("subscribe", "close", is_awaited=False), Release("refund")],
        replies=["confirm refund #1 #1"],
        rewritten={"temporal": _FINISHED},
    ),
    "restart_with_messages": Scenario(
        ["open list", "add a", "add b", "add c"],
        ["a", "b", "c"],
        delayed_until={"add a": RELEASE},
        actions=[
            Signal("open list", "push", ["a"]),
            Update("add a", "add", "b", is_awaited=False),
            Signal("add a", "push", ["c"]),
            Release("add a"),
        ],
        replies=[2],
        rewritten={"temporal": f"{_LOCK} {_FINISHED}"},
    ),
    # Patches. The first version has none of the `if patched` blocks.
    "patched": Scenario(
        ["charge", "ship", "mail receipt"],
        actions=[Upgrade("charge"), Signal("charge", "paid", [40])],
    ),
    "patched_loop": Scenario(
        ["charge 1", "check 2", "charge 2"],
        actions=[Upgrade("charge 1"), Signal("charge 1", "paid", [40, 40])],
        differences={"temporal": Difference(_PATCH_IN_LOOP, ["charge 1", "charge 2"])},
    ),
    # Other executions
    "other_execution": Scenario(
        ["watch prices", "unwatch", "report"],
        "report #1",
        delayed_until={"changes": NEVER, "is unwatched": "unwatch"},
        actions=[Signal("changes", "stop", ["enough"])],
    ),
    "abandoned_child": Scenario(
        ["order", "deliver, after the end"],
        "ordered",
        delayed_until={"courier": RELEASE},
        actions=[Release(END), Wait("deliver")],
    ),
}
