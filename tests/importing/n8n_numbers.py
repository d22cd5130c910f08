"""What comes along from n8n, for docs/importing.md."""

from __future__ import annotations

from tests.importing.n8n_cases import FILES, data
from tests.importing.n8n_itself import VERSION
from tests.importing.numbers import Numbers, Row
from workflow.importing.reading import read

TABLE = [
    Row("Manual Trigger, Execute Workflow Trigger", "same", "The `items` input, with one object per item"),
    Row("IF, Filter, Switch 3", "same", "One `filter` per output; no date conditions"),
    Row("Edit Fields, Rename Keys", "same", "`expression` or `javascript.run`"),
    Row("Code, Function, Function Item", "same", "`javascript.run`; no Python, `require` or `this.helpers`"),
    Row("Split Out, Aggregate, Sort, Limit, Remove Duplicates, Summarize", "same", "Within one execution"),
    Row("Merge", "same", "Append, by position, by fields, all pairs or one branch; no SQL"),
    Row(
        "HTTP Request 3 and 4",
        "same",
        "`http` for each item; no pagination or files; *different* with authentication",
    ),
    Row(
        "Wait for a time, No Operation, Stop and Error, Execute Workflow",
        "same",
        "`delay`, `fail`, `sub_workflow`",
    ),
    Row("Disabled nodes, Execute Once, Always Output Data", "same"),
    Row(
        "Schedule Trigger, Webhook",
        "different",
        "Inputs and a file for `schedules put`; fewer fields in the item",
    ),
    Row("Loop Over Items", "different", "`for_each`, which continues after a batch that returns nothing"),
    Row("Respond to Webhook", "different", "The workflow's result, sent when it ends, with status 200"),
    Row(
        "Postgres and MySQL queries, Send Email, Slack text messages",
        "different",
        "The project's package steps, for each item",
    ),
    Row("On Error", "different", "Different wording in the item's `error`"),
    Row("Retry On Fail", "different", "Retries only the failed item"),
    Row(
        "Two edges into one input",
        "different",
        "One run with all items; *same* for nodes that process items individually",
    ),
    Row("Sticky notes, nodes unreachable from a trigger, settings", "different", "Stored under `_source`"),
    Row("`$now`, Luxon, `$env`, `$vars`, n8n methods such as `.isEmpty()`", "not_carried_over"),
    Row("Other node types and options, newer versions, other backward edges", "not_carried_over"),
]
NOTES = [
    "Each n8n trigger becomes a workflow. A step's result is a list of `{json}` items, which is empty if "
    "n8n would not run the node. A node that was not carried over fails when an item reaches it. The "
    "workflow's result is the `json` of the items from the last node that ran. Pinned data is not "
    "imported.",
    "In n8n nodes, literal fields and comparisons of a field with a value become native expressions. "
    "Everything else runs as JavaScript, with `$json`, `$itemIndex`, `$input`, `$node`, `$items` and "
    "`$('Node')`, including its paired `item`. Unlike in n8n, an undefined name fails the step. The "
    "limits of `javascript.run` apply to all items of a step together: 10 s unless you raise "
    "`time_limit`, and a result of 8 MiB.",
    "Nodes with side effects run in n8n's order. Other nodes run in parallel, so a failure can end "
    "the execution earlier or later than in n8n. HTTP requests have Thaiyyal Node's `Accept`, "
    "`User-Agent` and `Idempotency-Key` headers. They run ten at a time, and stop at the first "
    "failure. A response that is a single JSON number or string goes into the `data` field.",
    "The importer's tests compare each imported workflow with the original in n8n. "
    "They compare the items that each node outputs outside loops, the result, the failing node, and the"
    " requests that a server receives. MySQL, email, Slack and schedule times are not compared with "
    "n8n.",
]


def numbers() -> Numbers:
    return Numbers(
        engine="n8n",
        title="n8n",
        files="custom workflows with the most used n8n nodes",
        imports=[read(file.read_bytes(), file.name) for file in FILES],
        compared=sum(map(len, data("answers").values())),
        compared_with=f"n8n {VERSION}",
        table=TABLE,
        notes=NOTES,
    )
