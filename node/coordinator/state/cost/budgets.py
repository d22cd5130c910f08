"""Budgets as `apply` knows them: their terms, what the leader has found, and the executions that they hold.

No money is counted here. The leader prices what was used, and commits how a budget stands (node/features/cost/budgets);
run/gate.py asks here before it lets an execution in.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal, NamedTuple, get_args

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table
from node.language.versions.calls import SubWorkflowCall
from thaiyyal.api.workflows.names import split_name

Period = Literal["day", "month"]
BudgetAction = Literal["hold", "refuse", "nothing"]
Status = Literal["free", "warned", "used_up"]
PERIODS: Final[tuple[Period, ...]] = get_args(Period)

BudgetKey = tuple[str, str, str]
"""(tenant, workflow, period); workflow "": all of the tenant."""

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
"""What the workflow that is told gets."""


class BudgetTerms(Struct, array_like=True, frozen=True):
    """What people have set. `amount`: decimal text, in the currency of the price list."""

    amount: str
    then: BudgetAction = "hold"
    warn: float | None = None  # a part of the amount
    notify: str | None = None  # a workflow, perhaps with a version or label
    except_priority: int | None = None  # this one and higher ones pass


class BudgetNotice(Struct, array_like=True, frozen=True):
    """A threshold was reached. `id` is like no other's; `spent`, `currency` and `terms` are as they were then."""

    id: str
    what: Status
    threshold: int  # in billionths
    at: float
    spent: str
    currency: str
    terms: BudgetTerms
    execution_id: str = ""  # of `notify`
    problem: str = ""  # why that could not be started


class Budget(Struct, array_like=True, frozen=True):
    """It belongs to a tenant. `status` and `notices` are of the period that ends at `until`, and say nothing later."""

    terms: BudgetTerms
    revision: int
    changed_at: float
    changed_by: str
    status: Status = "free"
    until: float = 0.0
    as_of: float = 0.0  # of the state in which `status` was found
    notices: tuple[BudgetNotice, ...] = ()  # of each kind that with the highest threshold

    def status_at(self, now: float) -> Status:
        """A new period begins free, without anybody's word."""
        return self.status if now < self.until else "free"

    def blocks(self, priority: int, now: float) -> bool:
        """Does it keep a new execution from beginning?"""
        if self.terms.then == "nothing" or self.status_at(now) != "used_up":
            return False
        return self.terms.except_priority is None or priority < self.terms.except_priority

    def pending_notice_at(self, now: float) -> BudgetNotice | None:
        """The notice of its status, while `notify` has yet to be started for it. One of a period's last seconds is
        still tried in the next."""
        for notice in self.notices if self.terms.notify else ():
            if notice.what == self.status and not notice.execution_id:
                is_untried = bool(notice.terms.notify) and not notice.problem
                return notice if now < self.until or is_untried else None
        return None


class BudgetQueueKey(NamedTuple):
    """Executions to which every budget does the same."""

    tenant: str
    workflow: str
    priority: int


class Budgets(Rows[BudgetKey, Budget]):
    """With the executions that wait at `Gate.BUDGET`."""

    __slots__ = ("_keys", "waiting")

    def __init__(self) -> None:
        super().__init__()
        self.waiting: dict[BudgetQueueKey, dict[str, int]] = {}
        """Their numbers by their ids; no line is empty."""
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
        """See Rows."""
        for key, budget in rows:
            self[key] = budget
        self.changed = {}

    def of_tenant(self, tenant: str) -> list[BudgetKey]:
        """In their order."""
        return sorted(self._keys.get(tenant, ()))

    def blocking(self, queue_key: BudgetQueueKey, now: float) -> list[tuple[BudgetKey, Budget]]:
        """Those that keep such an execution from beginning; the one that does so longest comes first."""
        keys = applicable_budget_keys(queue_key.tenant, queue_key.workflow)
        found = [
            (key, self[key]) for key in keys if key in self and self[key].blocks(queue_key.priority, now)
        ]
        return sorted(found, key=lambda each: -each[1].until)

    def add_waiting(self, queue_key: BudgetQueueKey, id: str, number: int) -> None:
        """An execution has come to the gate."""
        self.waiting.setdefault(queue_key, {})[id] = number

    def remove_waiting(self, queue_key: BudgetQueueKey, id: str) -> None:
        """It has left it."""
        del self.waiting[queue_key][id]
        if not self.waiting[queue_key]:
            del self.waiting[queue_key]

    def calls(self, tenant: str) -> Iterable[tuple[str, SubWorkflowCall]]:
        """See Rows."""
        for key in self.of_tenant(tenant):
            if notify := self[key].terms.notify:
                yield (
                    "`notify` of a budget",
                    SubWorkflowCall("", *split_name(notify), frozenset(NOTICE_INPUTS)),
                )

    def check_invariants(self) -> None:
        """See Rows."""
        assert all(self._keys.values())
        assert {key for keys in self._keys.values() for key in keys} == set(self)


def applicable_budget_keys(tenant: str, workflow: str) -> list[BudgetKey]:
    """Of the budgets that an execution of this workflow may be under."""
    return [(tenant, scope, period) for scope in dict.fromkeys(("", workflow)) for period in PERIODS]


def budget_id(key: BudgetKey) -> str:
    """As people and the API call it: `shop:month`, `shop:day:order`."""
    tenant, workflow, period = key
    return ":".join(filter(None, (tenant, period, workflow)))


def budget_key(id: str) -> BudgetKey:
    """Of any text; no tenant has a colon in its name."""
    tenant, _, rest = id.partition(":")
    period, _, workflow = rest.partition(":")
    return tenant, workflow, period


def raise_budget_command(key: BudgetKey) -> str:
    """The command."""
    tenant, workflow, period = key
    return f"thaiyyal-node cost budget {tenant}{f' --workflow {workflow}' * bool(workflow)} --{period} AMOUNT"


BUDGETS: Final = Table(
    "budgets", "tenant TEXT, workflow_id TEXT, period TEXT, row BLOB", Budgets, home="tenant", at="budgets"
)
