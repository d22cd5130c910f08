"""The schema of the analytics tables. The files, SQL views, manual and console are all derived from it.

Every row belongs to one execution. Times are in UTC, and rows store them as integer microseconds since 1970. Columns
are only ever added, and a column that a file lacks reads as NULL.
"""

from __future__ import annotations

from typing import Annotated, Final, NamedTuple, get_args, get_type_hints

from msgspec import Struct

from node.schema.json_fields import Internal

Text = Annotated[str, "VARCHAR"]
TextOrNull = Annotated[str | None, "VARCHAR"]
BigInt = Annotated[int, "BIGINT"]
BigIntOrNull = Annotated[int | None, "BIGINT"]
Time = Annotated[int, "TIMESTAMPTZ"]
Seconds = Annotated[float, "DOUBLE"]
Boolean = Annotated[bool, "BOOLEAN"]
Texts = Annotated[list[str], "VARCHAR[]"]
BigInts = Annotated[list[int] | tuple[int, ...], "BIGINT[]"]
NamedTexts = Annotated[dict[str, str], "MAP(VARCHAR, VARCHAR)"]
NamedNumbers = Annotated[dict[str, float], "MAP(VARCHAR, DOUBLE)"]
NumbersByName = Annotated[dict[str, dict[str, float]], "MAP(VARCHAR, MAP(VARCHAR, DOUBLE))"]

RUN: Final = "run"
TEST_RUN: Final = "trial"
IMPORTED: Final = "imported"
INPUT_HASH_COLUMN: Final = "steps.input_hash"
"""The entry in `executions.withheld` for the input hashes. A fact's name cannot contain a dot."""
LOG_PREFIX: Final = "log/"
"""The prefix of an imported log's name in the `workflow` column. Registered workflows cannot contain a slash."""


class ExecutionRow(Struct, gc=False):
    """One row for each execution that has ended. The five time categories are measured along its critical path, and add
    up to `duration_s`.
    """

    id: Annotated[Text, "Its id."]
    number: Annotated[
        BigInt,
        "The execution's sequence number in its partition, in order of acceptance. A retry or a move gives it a "
        "new number. It is negative if the execution had left the history before its tenant moved.",
    ]
    tenant: Annotated[Text, "The tenant that owns the execution."]
    workflow: Annotated[Text, "The workflow id. Empty for an inline workflow without an id."]
    version: Annotated[
        BigIntOrNull, "The version on which the execution ended, if the workflow is registered."
    ]
    kind: Annotated[
        Text, "`run`, `trial` (a test run from the editor) or `imported` (a case of an imported log)."
    ]
    status: Annotated[Text, "`completed`, `failed`, `cancelled` or `terminated`."]
    accepted_at: Annotated[Time, "When the cluster accepted the execution."]
    ended_at: Annotated[Time, "When the execution ended. After a retry, the last time that it ended."]
    duration_s: Annotated[Seconds, "The time from `accepted_at` to `ended_at`, as in the API."]
    queued_s: Annotated[Seconds, "Time spent waiting for a worker, including the network round trip."] = 0.0
    limited_s: Annotated[
        Seconds, "Time spent waiting for a concurrency limit, rate limit or circuit breaker, or for its turn."
    ] = 0.0
    waited_s: Annotated[
        Seconds, "Time spent waiting for a timer, signal or child execution, or while paused."
    ] = 0.0
    ran_s: Annotated[Seconds, "Running."] = 0.0
    retried_s: Annotated[Seconds, "Time spent on failed attempts and on the delays before their retries."] = (
        0.0
    )
    attempts: Annotated[BigInt, "The number of the execution's rows in `steps`."] = 0
    retries: Annotated[
        BigInt,
        "The number of times that the execution failed and was retried, or was reopened to compensate.",
    ] = 0
    path: Annotated[
        Texts,
        "The steps of the normal flow in the order in which they started. A step in a loop is listed once.",
    ] = []
    path_counts: Annotated[
        BigInts, "The number of times that each step of `path` started, not counting retries."
    ] = ()
    error_code: Annotated[
        TextOrNull,
        "The error code, if the execution did not complete. Error messages are only in the history.",
    ] = None
    error_step: Annotated[TextOrNull, "The step that caused the failure."] = None
    parent: Annotated[TextOrNull, "The execution that started this one."] = None
    origin: Annotated[TextOrNull, "The execution that this one was forked from."] = None
    started_by: Annotated[
        TextOrNull, "The schedule, webhook or message trigger that started the execution."
    ] = None
    label: Annotated[TextOrNull, "The version label that the execution was started with."] = None
    priority: Annotated[BigInt, "The priority that the execution was started with."] = 0
    tags: Annotated[NamedTexts, "The tags by name, such as `tags['shop']`."] = {}
    facts: Annotated[NamedTexts, "The workflow's facts as strings, such as `facts['country']`."] = {}
    figures: Annotated[NamedNumbers, "The numeric facts, such as `figures['amount']`."] = {}
    wall_us: Annotated[BigInt, "The time that all attempts spent in a runner, in microseconds."] = 0
    cpu_us: Annotated[BigInt, "Processor time."] = 0
    memory_peak_bytes: Annotated[
        BigInt, "The peak memory of any attempt. 0 if all were too short to be measured."
    ] = 0
    bytes_in: Annotated[BigInt, "The total size of the attempts' inputs."] = 0
    bytes_out: Annotated[BigInt, "The total size of the attempts' results."] = 0
    calls: Annotated[BigInt, "The number of requests sent by `http` steps."] = 0
    migrated_from: Annotated[
        BigIntOrNull, "The version on which the execution started, if it was migrated."
    ] = None
    withheld: Annotated[
        Texts, "The facts, and `steps.input_hash`, that are NULL because of encrypted data."
    ] = []
    compensated: Annotated[
        Boolean, "Whether compensations ran because the execution failed or was cancelled."
    ] = False


class StepRow(Struct, gc=False):
    """One row for each attempt of a step. When several steps are sent to a worker together, the last one records their
    usage and the time spent waiting for the worker and for limits.
    """

    execution_id: Annotated[Text, "`executions.id`."]
    tenant: Annotated[Text, "The execution's tenant."]
    workflow: Annotated[Text, "The execution's workflow id."]
    version: Annotated[
        BigIntOrNull, "The version on which the attempt ended. A later migration does not change it."
    ]
    kind: Annotated[Text, "The execution's kind."]
    execution_ended_at: Annotated[Time, "`executions.ended_at`."]
    seq: Annotated[
        BigInt, "The attempt's number in the execution, from 1, in the order in which attempts became ready."
    ]
    step: Annotated[Text, "The step's id."]
    type: Annotated[
        TextOrNull, "The step's type. NULL if the execution migrated to a version without this step."
    ]
    loop_path: Annotated[BigInts, "The zero-based item index in each enclosing loop. Empty outside loops."]
    attempt: Annotated[BigInt, "From 1."]
    status: Annotated[
        Text,
        "`completed`, `retried` (it failed and another attempt followed), `failed`, `dead_letter` or "
        "`stopped`.",
    ]
    ready_at: Annotated[Time, "When the attempt's task became ready to run."]
    ended_at: Annotated[Time, "When the attempt ended."]
    ran_s: Annotated[
        Seconds, "Time spent running. For a loop, this excludes the items that have their own rows."
    ]
    queued_s: Annotated[Seconds, "Time spent waiting for a worker, including the network round trip."] = 0.0
    limited_s: Annotated[
        Seconds, "Time spent waiting for a concurrency limit, rate limit or circuit breaker."
    ] = 0.0
    waited_s: Annotated[
        Seconds, "Time spent waiting for a timer, signal or child execution, or while paused."
    ] = 0.0
    retried_s: Annotated[
        Seconds, "Time from the failure until the next attempt, or until its dead letter was handled."
    ] = 0.0
    critical: Annotated[
        Boolean, "Whether the attempt is on the critical path, so that the execution waited for it."
    ] = False
    node: Annotated[TextOrNull, "The node that ran the attempt."] = None
    queue: Annotated[TextOrNull, "Its queue."] = None
    items: Annotated[BigIntOrNull, "For a loop, the number of items."] = None
    error_code: Annotated[TextOrNull, "The error code, if the attempt failed."] = None
    wall_us: Annotated[BigInt, "The time spent in a runner, in microseconds."] = 0
    cpu_us: Annotated[BigInt, "Processor time."] = 0
    memory_peak_bytes: Annotated[
        BigInt, "The peak memory of the runner. 0 if the attempt was too short to be measured."
    ] = 0
    bytes_in: Annotated[BigInt, "The size of the attempt's inputs."] = 0
    bytes_out: Annotated[BigInt, "The size of the attempt's results."] = 0
    calls: Annotated[BigInt, "The number of requests sent by `http` steps."] = 0
    node_class: Annotated[TextOrNull, "The `class` label of the node. Empty if it has none."] = None
    occupied: Annotated[
        NamedNumbers,
        "Resources multiplied by seconds: `slots`, and for a step with `resources` also `cpu`, `memory` "
        "in GiB and custom resources.",
    ] = {}
    reserved: Annotated[
        NamedNumbers, "For a step with `resources`, the reserved `cpu`, `memory` in GiB and custom resources."
    ] = {}
    meters: Annotated[NamedNumbers, "The amounts that the step reported with `ctx.meter`."] = {}
    lost: Annotated[
        Boolean, "Whether the attempt ended without a result because its runner or node was lost."
    ] = False
    occupied_by_class: Annotated[
        NumbersByName,
        "`occupied` by node `class`, if the step ran on nodes of several classes, as a loop can. Otherwise empty.",
    ] = {}
    in_summed_loop: Annotated[
        Boolean,
        "Whether the row belongs to a loop that the history summarizes. Successful attempts in such a "
        "loop have no rows.",
    ] = False
    input_hash: Annotated[
        TextOrNull,
        "For a step that reads, a hash that is equal for equal requests. NULL if the values are encrypted.",
    ] = None
    phase: Annotated[TextOrNull, "`compensation` or `finally`. NULL in the normal flow."] = None


class WaitRow(Struct, gc=False):
    """One row for each time that an execution or a step waited for something other than a worker."""

    execution_id: Annotated[Text, "`executions.id`."]
    tenant: Annotated[Text, "The execution's tenant."]
    workflow: Annotated[Text, "The execution's workflow id."]
    version: Annotated[
        BigIntOrNull, "The version on which the wait ended. A later migration does not change it."
    ]
    kind: Annotated[Text, "The execution's kind."]
    execution_ended_at: Annotated[Time, "`executions.ended_at`."]
    seq: Annotated[BigIntOrNull, "The attempt's `steps.seq`. NULL if the whole execution waited."]
    step: Annotated[TextOrNull, "The step of that attempt."]
    waited_for: Annotated[
        Text,
        "The cause of the wait. Limits: `slot`, `rate`, `breaker`, `gate` (before the first step). External "
        "events: `timer`, `signal`, `child`, `pause`, `breakpoint`, `cleanup` (a child's compensations, or an "
        "in-doubt write). Retries: `backoff`, `dead_letter`, `retry` (of a failed execution).",
    ]
    name: Annotated[TextOrNull, "The name of the signal, or the id of the child execution."]
    began_at: Annotated[Time, "When the wait started."]
    ended_at: Annotated[Time, "When the wait ended."]
    duration_s: Annotated[Seconds, "The time from `began_at` to `ended_at`."]
    critical: Annotated[Boolean, "Whether the wait is on the critical path."]


class ColumnSchema(NamedTuple):
    """A column's name, SQL type and description."""

    name: str
    type: str
    about: str


class TableSchema(NamedTuple):
    """The definition of an analytics table.

    `execution` names the column with the execution's ID. `ended` names the column with its end time, which partitions
    the rows by day.
    """

    name: str
    about: str
    columns: tuple[ColumnSchema, ...]
    execution: Internal[str] = "execution_id"
    ended: Internal[str] = "execution_ended_at"


def _table(name: str, row: type[Struct], *keys: str) -> TableSchema:
    hints = get_type_hints(row, include_extras=True)
    columns = tuple(ColumnSchema(field, *get_args(hints[field])[1:]) for field in row.__struct_fields__)
    return TableSchema(name, " ".join((row.__doc__ or "").split()), columns, *keys)


EXECUTIONS: Final = _table("executions", ExecutionRow, "id", "ended_at")
STEPS: Final = _table("steps", StepRow)
WAITS: Final = _table("waits", WaitRow)
TABLES: Final = (EXECUTIONS, STEPS, WAITS)

DAY_S: Final = 86_400


def day_of(time: float) -> int:
    """Return the number of days since 1970, in UTC."""
    return int(time // DAY_S)


class RowBatch(Struct, gc=False):
    """All the rows of a group of executions."""

    executions: list[ExecutionRow] = []
    steps: list[StepRow] = []
    waits: list[WaitRow] = []
