"""Each receiver gets its form of a value: the exact one for Python code, and plain data for a graph."""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from thaiyyal import Html, step_type, workflow
from thaiyyal.contract.conversion import is_same

DUE = datetime(2027, 3, 26, 9, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclass
class Invoice:
    total: Decimal
    due: datetime
    lines: dict[int, tuple[str, float]]


@dataclass
class Gross:
    cents: int

    def __post_init__(self):
        self.cents = round(self.cents * 1.19)


INVOICE = Invoice(Decimal("19.90"), DUE, {1: ("tea", 2.0)})


@pytest.fixture(autouse=True, params=["suspended", "replayed"])
def replays(workflows, request):
    workflows.replay = request.param == "replayed"


@pytest.mark.parametrize("is_mocked", [False, True])
def test_steps_and_children_get_and_return_exact_values(workflows, is_mocked):
    @step_type
    def store(*, invoice: Invoice) -> Invoice:
        return invoice

    @step_type  # Its markup field keeps it from being a `task` step.
    def mail(*, body: Html, invoice: Invoice, id) -> tuple[Invoice, UUID]:
        return invoice, id

    @workflow
    async def archive(ctx, invoice: Invoice, exact_result: bool = False) -> Invoice:
        return invoice

    @workflow
    async def main(ctx, invoice: Invoice) -> tuple[Invoice, UUID]:
        invoice = await ctx.child(archive, await ctx.call(store, invoice=invoice))
        return await ctx.call(mail, body="<p>Paid</p>", invoice=invoice, id=UUID(int=7))

    if is_mocked:
        workflows.mock(store, lambda invoice: invoice)
        workflows.mock(archive, lambda invoice: invoice)
        workflows.mock(mail, lambda invoice, id: (invoice, id))
    assert is_same((INVOICE, UUID(int=7)), workflows.run(main, invoice=INVOICE))
    assert [is_same(INVOICE, each.arguments["invoice"]) for each in workflows.calls()] == [True] * 3
    assert workflows.calls(archive)[0].arguments.keys() == {"invoice"}


def test_the_form_of_a_result_depends_on_its_receiver_even_after_a_restart(workflows):
    @workflow
    async def price(ctx, **inputs):
        assert inputs.keys() <= {"has_restarted"}
        return Decimal("1.50") if inputs else ctx.restart(has_restarted=True)

    @workflow
    async def main(ctx) -> list:
        return [await ctx.child(price), await ctx.child("price")]

    assert is_same([Decimal("1.50"), 1.5], workflows.run(main))
    graph = {"language": 2, "nodes": [{"id": "a", "type": "sub_workflow", "data": {"workflow_id": "price"}}]}
    assert is_same(1.5, workflows.run(graph)["value"])


@pytest.mark.parametrize("mark", [True, "required"])
def test_no_sender_can_request_the_exact_form(workflows, mark):
    forged = {"$exact_result": mark}

    @workflow
    async def price(ctx, **inputs):
        return Decimal("1.50") if inputs else ctx.restart(has_restarted=True, **forged)

    @workflow
    async def main(ctx):
        return repr(await ctx.child("price", **forged))

    data = {"workflow_id": "price", "inputs": forged}
    graph = {"language": 2, "nodes": [{"id": "a", "type": "sub_workflow", "data": data}]}
    assert is_same(1.5, workflows.run(price, **forged))
    assert is_same(1.5, workflows.run(price, is_last=True, **forged))
    assert is_same(1.5, workflows.run(graph)["value"])
    assert workflows.run(main) == "1.5"


def test_a_result_is_plain_without_an_annotation_or_if_restoring_would_change_it(workflows):
    @workflow
    async def bare(ctx):
        return Decimal("1.50"), Gross(10000)

    @workflow
    async def annotated(ctx) -> Gross:
        return Gross(10000)

    assert is_same([1.5, {"cents": 11900}], workflows.run(bare))
    assert is_same({"cents": 11900}, workflows.run(annotated))


def test_a_graph_gets_plain_data_from_the_same_step(workflows):
    @step_type
    def double(*, amount: Decimal) -> Decimal:
        return amount * 2

    data = {"step": "double", "args": {"amount": "1.25"}}
    assert is_same(2.5, workflows.run({"language": 2, "nodes": [{"id": "a", "type": "task", "data": data}]}))


def test_inputs_and_signals_arrive_unchanged_or_fail_the_test(workflows):
    @workflow
    async def main(ctx, gross: Gross) -> tuple[int, Invoice]:
        return gross.cents, await ctx.signal("invoice", Invoice)

    with pytest.raises(pytest.fail.Exception, match=r"gross\.cents"):
        workflows.start(main, gross=Gross(10000))
    execution = workflows.start(main, gross={"cents": 10000})
    with pytest.raises(pytest.fail.Exception, match=r"payload\.total"):
        execution.signal("invoice", {"total": 1j})
    execution.signal("invoice", INVOICE)
    assert is_same((11900, INVOICE), execution.result())


def test_a_business_key_reads_a_tagged_value_as_json(workflows):
    @workflow(policy={"key": '"order-" + inputs.id'})
    async def order(ctx, id):
        await ctx.signal("go")

    @workflow
    async def main(ctx):
        await ctx.child(order, UUID(int=7))

    [child] = workflows.start(main).children
    assert child._execution.business_key == f"order-{UUID(int=7)}"
