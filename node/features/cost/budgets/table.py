"""The replicated state of budgets: their terms, their status, and the executions that they block.

No costs are calculated here. The leader prices the usage and commits each budget's status.
`extension.py` checks that status before the core admits an execution.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final, Literal, NamedTuple, get_args

from msgspec import Struct

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.references import Reference
from node.coordinator.state.row_movers import RowMover
from node.coordinator.state.state import State
from node.coordinator.state.tables import Table, VersionedRows
from node.language.versions.calls import SubWorkflowCall
from node.schema.json_fields import Count, Doc, Internal, NullIfEmpty, Schema, Timestamp, schema_name
from thaiyyal.api.workflows.names import split_name

Period = Literal["day", "month"]
BudgetAction = Literal["hold", "refuse", "nothing"]
Status = Literal["free", "warned", "used_up"]
PERIODS: Final[tuple[Period, ...]] = get_args(Period)

BudgetKey = tuple[str, str, str]
"""(tenant, workflow, period). An empty workflow means the whole tenant."""

NOTICE_INPUTS: Final = (
    "budget",
    "what",
    "text",
    "tenant",
    "workflow",
    "period",
    "amount",
    "spent",
    "currency",
    "then",
    "until",
)
"""The inputs that the `notify` workflow receives."""


class BudgetTerms(Struct, array_like=True, frozen=True):
    """The user-defined settings of a budget. `amount` is a decimal string in the currency of the price list."""

    amount: Annotated[str, Doc("The budget amount, as a decimal string.")]
    then: BudgetAction = "hold"
    warn: float | None = None  # a fraction of the amount
    notify: str | None = None  # a workflow, optionally with a version or label
    except_priority: Count | None = None  # this priority and higher ones are exempt


@schema_name("BudgetNotice")
class BudgetNotice(Struct, array_like=True, frozen=True):
    """A record that a budget reached a threshold.

    `id` is unique. `spent`, `currency` and `terms` are the values at that time.
    """

    id: Internal[str]
    what: Annotated[Status, Schema(enum=["warned", "used_up"])]
    threshold: Internal[int]  # in billionths
    at: Timestamp
    spent: Internal[str]
    currency: Internal[str]
    terms: Internal[BudgetTerms]
    execution_id: Annotated[
        NullIfEmpty[str], Doc("The execution of the `notify` workflow, once it has started.")
    ] = ""
    problem: Annotated[
        NullIfEmpty[str],
        Doc("The reason why the `notify` workflow cannot start. It is retried every 10 seconds."),
    ] = ""


class Budget(Struct, array_like=True, frozen=True):
    """A tenant's budget. `status` and `notices` are valid only for the period that ends at `until`."""

    terms: BudgetTerms
    revision: int
    changed_at: float
    changed_by: str
    status: Status = "free"
    until: float = 0.0
    as_of: float = 0.0  # time of the state that `status` was computed from
    notices: tuple[BudgetNotice, ...] = ()  # for each kind, the one with the highest threshold

    def status_at(self, now: float) -> Status:
        """Return the status at `now`. A new period starts as "free" without any command."""
        return self.status if now < self.until else "free"

    def blocks(self, priority: int, now: float) -> bool:
        """Return whether the budget prevents a new execution of this priority from starting."""
        if self.terms.then == "nothing" or self.status_at(now) != "used_up":
            return False
        return self.terms.except_priority is None or priority < self.terms.except_priority

    def pending_notice_at(self, now: float) -> BudgetNotice | None:
        """Return the notice for the current status if its `notify` workflow has not been started yet.

        A notice from the last seconds of a period is still tried in the next period.
        """
        for notice in self.notices if self.terms.notify else ():
            if notice.what == self.status and not notice.execution_id:
                is_untried = bool(notice.terms.notify) and not notice.problem
                return notice if now < self.until or is_untried else None
        return None


class BudgetQueueKey(NamedTuple):
    """Identifies a group of executions that all budgets treat alike."""

    tenant: str
    workflow: str
    priority: int


class Budgets(VersionedRows[BudgetKey, Budget]):
    """The table of budgets, with an index of the executions that wait at `Gate.BUDGET`."""

    __slots__ = ("_keys", "waiting")

    def __init__(self) -> None:
        super().__init__()
        self.waiting: dict[BudgetQueueKey, dict[str, int]] = {}
        """Maps execution id to execution number for each queue. No queue is empty."""
        self._keys: dict[str, set[BudgetKey]] = {}  # by tenant

    def __setitem__(self, key: BudgetKey, budget: Budget) -> None:
        super().__setitem__(key, budget)
        self._keys.setdefault(key[0], set()).add(key)

    def __delitem__(self, key: BudgetKey) -> None:
        super().__delitem__(key)
        self._keys[key[0]].remove(key)
        if not self._keys[key[0]]:
            del self._keys[key[0]]

    def load(self, rows: Iterable[tuple[BudgetKey, Budget]]) -> None:
        """Load the rows and rebuild the index by tenant."""
        for key, budget in rows:
            self[key] = budget
        self.changed = {}

    def of_tenant(self, tenant: str) -> list[BudgetKey]:
        """Return the keys of the tenant's budgets, sorted."""
        return sorted(self._keys.get(tenant, ()))

    def blocking(self, queue_key: BudgetQueueKey, now: float) -> list[tuple[BudgetKey, Budget]]:
        """Return the budgets that block executions of this queue, the longest-lasting one first."""
        keys = applicable_budget_keys(queue_key.tenant, queue_key.workflow)
        found = [
            (key, self[key]) for key in keys if key in self and self[key].blocks(queue_key.priority, now)
        ]
        return sorted(found, key=lambda each: -each[1].until)

    def add_waiting(self, queue_key: BudgetQueueKey, id: str, number: int) -> None:
        """Record that an execution waits for a budget."""
        self.waiting.setdefault(queue_key, {})[id] = number

    def remove_waiting(self, queue_key: BudgetQueueKey, id: str) -> None:
        """Record that an execution no longer waits for a budget."""
        del self.waiting[queue_key][id]
        if not self.waiting[queue_key]:
            del self.waiting[queue_key]

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        """Yield the `notify` workflows that the tenant's budgets start."""
        for key in self.of_tenant(tenant) if kind == "workflow" else ():
            if notify := self[key].terms.notify:
                call = SubWorkflowCall("", *split_name(notify), frozenset(NOTICE_INPUTS))
                yield Reference(
                    call.workflow_id,
                    "budget",
                    budget_id(key),
                    key[1],
                    call=call,
                    anonymous="`notify` of a budget",
                )

    def target_version(self, tenant: str, name: str) -> object:
        """Return the revision of the budget with the id `name`."""
        row = self.get(budget_key(name))
        return (row.revision, row.changed_at) if row is not None else None

    def check_invariants(self) -> None:
        """Assert that the index by tenant matches the rows."""
        assert all(self._keys.values())
        assert {key for keys in self._keys.values() for key in keys} == set(self)


def applicable_budget_keys(tenant: str, workflow: str) -> list[BudgetKey]:
    """Return the keys of all budgets that could apply to an execution of this workflow."""
    return [(tenant, scope, period) for scope in dict.fromkeys(("", workflow)) for period in PERIODS]


def budget_id(key: BudgetKey) -> str:
    """Return a budget's public id, such as `shop:month` or `shop:day:order`."""
    tenant, workflow, period = key
    return ":".join(filter(None, (tenant, period, workflow)))


def budget_key(id: str) -> BudgetKey:
    """Parse any string as a budget id. Tenant names never contain a colon."""
    tenant, _, rest = id.partition(":")
    period, _, workflow = rest.partition(":")
    return tenant, workflow, period


def raise_budget_command(key: BudgetKey) -> str:
    """Return the CLI command that raises the budget."""
    tenant, workflow, period = key
    return f"thaiyyal-node cost budgets set {tenant}{f' --workflow {workflow}' * bool(workflow)} --{period} AMOUNT"


BUDGETS: Final = Table(
    "budgets",
    "tenant TEXT, workflow_id TEXT, period TEXT, row BLOB",
    Budgets,
    home="tenant",
    mover=RowMover("as_of"),
)


def budget_queue_key(execution: Execution) -> BudgetQueueKey:
    """Return the queue in which the execution would wait for a budget."""
    return BudgetQueueKey(execution.tenant, execution.workflow_id, execution.priority)
