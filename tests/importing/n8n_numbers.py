"""What comes along from n8n, for docs/importing.md."""

from __future__ import annotations

from tests.importing.n8n_cases import FILES, data
from tests.importing.n8n_itself import VERSION
from tests.importing.numbers import Numbers, Row
from workflow.importing.reading import read

TABLE = [
    Row("Manual Trigger, Execute Workflow Trigger", "same", "the input `items`, an object for each item"),
    Row(
        "Schedule Trigger, Webhook",
        "different",
        "inputs, and a file for `schedules put`; the item has fewer fields",
    ),
    Row("IF, Filter, Switch 3", "same", "a `filter` for each output; not with conditions on dates"),
    Row("Edit Fields, Rename Keys", "same", "an `expression`, or `javascript.run`"),
    Row("Code, Function, Function Item", "same", "`javascript.run`; not Python, `require` or `this.helpers`"),
    Row("Split Out, Aggregate, Sort, Limit, Remove Duplicates, Summarize", "same", "within one execution"),
    Row("Merge", "same", "append, by position, by fields, all pairs, one branch; not SQL"),
    Row(
        "HTTP Request 3 and 4",
        "same",
        "`http` for each item; not pages or files. With a login it is *different*",
    ),
    Row(
        "Loop Over Items", "different", "`for_each`, which goes on after a batch of which nothing comes back"
    ),
    Row(
        "Wait for a time, No Operation, Stop and Error, Execute Workflow",
        "same",
        "`delay`, `fail`, `sub_workflow`",
    ),
    Row("Respond to Webhook", "different", "the result of the workflow, sent at its end with the status 200"),
    Row(
        "Postgres and MySQL queries, Send Email, a text to Slack",
        "different",
        "steps of our packages, for each item",
    ),
    Row("disabled nodes, Execute Once, Always Output Data", "same"),
    Row("On Error", "different", "the item's `error` is a text of ours"),
    Row("Retry On Fail", "different", "only the item that failed is tried again"),
    Row(
        "two edges into one input",
        "different",
        "one run with all items; *the same* for nodes that work item by item",
    ),
    Row("sticky notes, nodes that no trigger leads to, settings", "different", "kept under `_source`"),
    Row("`$now`, Luxon, `$env`, `$vars`, n8n's own methods such as `.isEmpty()`", "not_carried_over"),
    Row("other types and options, newer versions, other edges that lead back", "not_carried_over"),
]
NOTES = [
    "Each trigger gives a workflow. A step's result is a list of `{json}`; where n8n would not run a node, it is "
    "empty. A node that is not carried over fails when an item reaches it. The workflow's result is the `json` of the "
    "items of the last node that ran. Pinned data is left out.",
    "A comparison of a field with a value, and fields that are written out, become our expressions. All else runs as "
    "JavaScript, with `$json`, `$itemIndex`, `$input`, `$node`, `$items` and `$('Node')`, also its paired `item`. "
    "A name that is not defined fails the step, where n8n gives nothing. Such a step has the limits of "
    "`javascript.run` for all its items together: 10 s unless you raise `time_limit`, and a result of 8 MiB.",
    "Nodes that act outside keep n8n's order; those that only compute run side by side, so one that fails may end "
    "the execution sooner or later than in n8n. Requests have our `Accept`, `User-Agent` and `Idempotency-Key`, go ten "
    "at a time, and stop at the first that fails. An answer that is a single JSON number or text is the field `data`.",
    "The comparison has the items at every output outside of loops, the result, the node that fails, and the requests "
    "that a server gets. MySQL, mail, Slack and the times of schedules are not compared with n8n.",
]


def numbers() -> Numbers:
    return Numbers(
        engine="n8n",
        title="n8n",
        files="workflows that were written for the test, with its most used nodes",
        imports=[read(file.read_bytes(), file.name) for file in FILES],
        compared=sum(map(len, data("answers").values())),
        compared_with=f"n8n {VERSION}",
        table=TABLE,
        notes=NOTES,
    )
