"""Converts the states that contain other states: Parallel and Map."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from node.features.importers.converters.report import Tree
from node.features.importers.converters.states.chain import TemplatedExpression, as_array, literal
from node.features.importers.converters.states.fields import field, invalid, objects
from node.features.importers.converters.states.values import StateDataFlow

BranchConverter = Callable[[Tree, str, int], str]
"""A function that appends a branch's states to the chain, and returns the step that gives their output.

It takes the branch, its input, and the number of additional loops that enclose it.
"""

_INLINE_CONCURRENCY: Final = 40
_DISTRIBUTED_CONCURRENCY: Final = 10_000
_ITEMS_MAX: Final = 1_000_000


def parallel(values: StateDataFlow, base: str, convert_branch: BranchConverter) -> str:
    """Convert a Parallel state to parallel edges, and return the expression for its result.

    With Retry or Catch, the branches go in a single-item loop, so that they fail as a unit.
    """
    chain = values.chain
    branches = objects(chain.where, chain.state, "Branches")
    if not branches:
        raise invalid(chain.where, "Branches must have at least one branch")
    given = chain.value("arguments", values.arguments(base))
    is_guarded = bool(chain.state.get("Retry") or chain.state.get("Catch"))
    if is_guarded:
        scope = chain.add("branches", "for_each", {"items": [TemplatedExpression(given)]})
        chain.catchable.append(scope)
        chain.tail, given = (scope, "item"), "item"
    if is_guarded or given != values.raw:
        given = chain.materialize("arguments", given)
    chain.ensure_entry()
    ends = [convert_branch(branch, given, is_guarded) for branch in branches]
    chain.tail = (ends[0], "")
    results = chain.materialize("results", "[" + ", ".join(f"node.{end}" for end in ends) + "]")
    for end in ends[1:]:
        chain.flow.edge(end, chain.tail[0])
    if not is_guarded:
        return results
    chain.tail = (scope, "done")
    return f"node.{scope}.results[0]"


def map_state(values: StateDataFlow, base: str, convert_branch: BranchConverter) -> str:
    chain, state = values.chain, values.chain.state
    processor = field(chain.where, state, "Iterator" if "Iterator" in state else "ItemProcessor", dict)
    is_distributed = field(chain.where, processor, "ProcessorConfig", dict, {}).get("Mode") == "DISTRIBUTED"
    if is_distributed:
        chain.report_difference(
            "Its items run in this execution, and if an item fails, it fails with that item's error."
        )
    items = _items(values, base)
    selector = next((state[name] for name in ("ItemSelector", "Parameters") if name in state), None)
    if "ItemBatcher" in state:
        if selector is not None:
            loop = chain.add("select", "for_each", {"items": TemplatedExpression(items)})
            chain.materialize("item", _item(values, loop, selector, base))
            chain.tail, items, selector = (loop, "done"), f"node.{loop}.results", None
        items = _batches(values, items, base)
    default_concurrency = _DISTRIBUTED_CONCURRENCY if is_distributed else _INLINE_CONCURRENCY
    concurrency = values.setting(state, "MaxConcurrency", int, base)
    data: Tree = {
        "items": TemplatedExpression(items),
        "max_concurrency": TemplatedExpression(f"{concurrency} == 0 ? {default_concurrency} : {concurrency}")
        if isinstance(concurrency, str)
        else concurrency or default_concurrency,
    }
    if tolerated := _tolerated_failures(values, items, base):
        data["tolerated_failures"] = tolerated
    if is_distributed:
        data["max_iterations"] = _ITEMS_MAX
    loop = chain.add("each", "for_each", data)
    given = chain.materialize("item", _item(values, loop, selector, base))
    reported = len(chain.flow.builder.imported.constructs)
    convert_branch(processor, given, 1)
    if tolerated:
        chain.report_difference("The result of an item whose failure is tolerated is null.")
        if any(
            each.verdict == "not_carried_over" for each in chain.flow.builder.imported.constructs[reported:]
        ):
            chain.report_difference(
                "It tolerates no failures, because that would hide what is not carried over: see "
                "_tolerated_failures."
            )
            written = chain.flow.steps[loop]["data"]
            written["_tolerated_failures"] = written.pop("tolerated_failures")
    chain.tail = (loop, "done")
    if "ResultWriter" in state:
        written = chain.add_placeholder(
            "Its ResultWriter writes to S3 in an AWS-specific layout: replace it with an `s3` step.",
            receives=("the array of the items' results", f"node.{loop}.results"),
            returns="the state's result",
        )
        chain.catchable.append(chain.tail[0])
        return written
    return f"node.{loop}.results"


def _items(values: StateDataFlow, base: str) -> str:
    chain, state = values.chain, values.chain.state
    if "ItemReader" in state:
        items = chain.add_placeholder(
            "Its ItemReader reads from S3: replace it with an `s3` step and a `parse` step.",
            receives=("the state's input", base),
            returns="the array of items",
        )
        chain.catchable.append(chain.tail[0])
        return items
    if "Items" in state:
        return as_array(chain.value("items", values.payload(state["Items"], base)))
    return as_array(values.read(field(chain.where, state, "ItemsPath", str, "$"), base))


def _item(values: StateDataFlow, loop: str, selector: Any, base: str) -> str:
    """Start the loop's body, and return the expression for the input of one item's states."""
    chain = values.chain
    chain.tail = (loop, "item")
    catchable = [*chain.catchable, loop]
    own = replace(values, context={**values.context, ("Map", "Item"): "{Index: index, Value: item}"})
    item = "item" if selector is None else chain.value("selected", own.payload(selector, base))
    chain.catchable = catchable  # a failure in the body is caught on the loop
    return item


def _batches(values: StateDataFlow, items: str, base: str) -> str:
    chain = values.chain
    batcher = field(chain.where, chain.state, "ItemBatcher", dict)
    size = values.setting(batcher, "MaxItemsPerBatch", int, base)
    if "MaxInputBytesPerBatch" in batcher or "MaxInputBytesPerBatchPath" in batcher:
        chain.report_difference("Batches are limited only by their number of items, not by bytes.")
    batch_input = ""
    if "BatchInput" in batcher:
        batch_input = (
            f"BatchInput: {chain.value('batch_input', values.payload(batcher['BatchInput'], base))}, "
        )
    return chain.materialize(
        "batches",
        f"chunk({items}, {literal(size or _ITEMS_MAX)}).map(batch => {{{batch_input}Items: batch}})",
    )


def _tolerated_failures(values: StateDataFlow, items: str, base: str) -> Any:
    count = values.setting(values.chain.state, "ToleratedFailureCount", int, base)
    share = values.setting(values.chain.state, "ToleratedFailurePercentage", float, base)
    if not share:
        return count
    of_share = f"floor(length({items}) * {literal(share)} / 100)"
    return TemplatedExpression(f"min({literal(count)}, {of_share})" if count else of_share)
