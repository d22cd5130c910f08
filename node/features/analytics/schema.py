"""The schema of the analytics tables. The files, SQL views, manual and console are all derived from it.

Every row belongs to one execution. Times are in UTC, and rows store them as integer microseconds since 1970. Columns
are only ever added, and a column that a file lacks reads as NULL.
"""

from __future__ import annotations

from typing import Annotated, Final, NamedTuple, get_args, get_type_hints

from msgspec import Struct

from node.json_fields import Internal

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
        BigInt, "Its place in the order of acceptance in the cluster; a retry gives it a new one."
    ]
    tenant: Annotated[Text, "Whose it is."]
    workflow: Annotated[Text, "The workflow's id; empty for one that was sent along without an id."]
    version: Annotated[BigIntOrNull, "Of a registered workflow: the version with which it ended."]
    kind: Annotated[Text, "`run`; `trial`, of the editor; or `imported`, a case of a foreign log."]
    status: Annotated[Text, "`completed`, `failed`, `cancelled` or `terminated`."]
    accepted_at: Annotated[Time, "When the cluster accepted it."]
    ended_at: Annotated[Time, "When it ended; after a retry, the last time."]
    duration_s: Annotated[Seconds, "Its duration: from `accepted_at` to `ended_at`, as in the API."]
    queued_s: Annotated[Seconds, "Waiting for a worker, with the way there and back."] = 0.0
    limited_s: Annotated[Seconds, "Waiting for a limit: a slot, a rate, a breaker, its turn."] = 0.0
    waited_s: Annotated[Seconds, "Waiting for something outside: a timer, a signal, a child, a pause."] = 0.0
    ran_s: Annotated[Seconds, "Running."] = 0.0
    retried_s: Annotated[Seconds, "Trying again: attempts that failed, and the time until the next."] = 0.0
    attempts: Annotated[BigInt, "Its rows in `steps`."] = 0
    retries: Annotated[BigInt, "How often it had failed, and was brought back."] = 0
    path: Annotated[Texts, "Its steps in the order in which they began; those of a loop once."] = []
    path_counts: Annotated[
        BigInts, "For each of them, how often it began; further attempts do not count."
    ] = ()
    error_code: Annotated[TextOrNull, "Why it did not complete. Messages stay in the history."] = None
    error_step: Annotated[TextOrNull, "The step that is to blame."] = None
    parent: Annotated[TextOrNull, "The execution that started it."] = None
    origin: Annotated[TextOrNull, "The execution that it was forked from."] = None
    started_by: Annotated[TextOrNull, "The schedule, hook or trigger that started it."] = None
    label: Annotated[TextOrNull, "The label by which it was started."] = None
    priority: Annotated[BigInt, "As it was started."] = 0
    tags: Annotated[NamedTexts, "By name: `tags['shop']`."] = {}
    facts: Annotated[NamedTexts, "The workflow's facts, as texts: `facts['country']`."] = {}
    figures: Annotated[NamedNumbers, "Those of them that are numbers: `figures['amount']`."] = {}
    wall_us: Annotated[BigInt, "Used by all its attempts: time in a runner, in microseconds."] = 0
    cpu_us: Annotated[BigInt, "Processor time."] = 0
    memory_peak_bytes: Annotated[BigInt, "The highest; 0 where none was long enough to be measured."] = 0
    bytes_in: Annotated[BigInt, "Of the values that they were given."] = 0
    bytes_out: Annotated[BigInt, "Of their results."] = 0
    calls: Annotated[BigInt, "Requests of `http` steps."] = 0
    migrated_from: Annotated[BigIntOrNull, "The version on which it started, if it was migrated."] = None
    withheld: Annotated[
        Texts, "The facts, and `steps.input_hash`, that are NULL because of encrypted data."
    ] = []


class StepRow(Struct, gc=False):
    """One row for each attempt of a step. When several steps are sent to a worker together, the last one records their
    usage and the time spent waiting for the worker and for limits.
    """

    execution_id: Annotated[Text, "`executions.id`."]
    tenant: Annotated[Text, "As its execution."]
    workflow: Annotated[Text, "As its execution."]
    version: Annotated[BigIntOrNull, "The version on which it ended; a later migration does not change it."]
    kind: Annotated[Text, "As its execution."]
    execution_ended_at: Annotated[Time, "`executions.ended_at`."]
    seq: Annotated[BigInt, "Its place in the execution, from 1, in the order in which attempts became ready."]
    step: Annotated[Text, "The step's id."]
    type: Annotated[TextOrNull, "The step's type; NULL where the execution has migrated away from the step."]
    loop_path: Annotated[BigInts, "Its item in each loop around it, from 0; empty outside of loops."]
    attempt: Annotated[BigInt, "From 1."]
    status: Annotated[
        Text, "`completed`; `retried`, it failed and another followed; `failed`; `dead_letter`; `stopped`."
    ]
    ready_at: Annotated[Time, "When it was the turn of its task."]
    ended_at: Annotated[Time, "When it ended."]
    ran_s: Annotated[Seconds, "Running. Of a loop: beside its items, as far as these have rows."]
    queued_s: Annotated[Seconds, "Waiting for a worker, with the way there and back."] = 0.0
    limited_s: Annotated[Seconds, "Waiting for a slot, a rate or a breaker."] = 0.0
    waited_s: Annotated[Seconds, "Waiting for a timer, a signal, a child, the end of a pause."] = 0.0
    retried_s: Annotated[
        Seconds, "After it had failed: until the next attempt, or the decision on its dead letter."
    ] = 0.0
    critical: Annotated[Boolean, "It is on the critical path: the execution has waited for it."] = False
    node: Annotated[TextOrNull, "The node that ran it."] = None
    queue: Annotated[TextOrNull, "Its queue."] = None
    items: Annotated[BigIntOrNull, "Of a loop: how many it had."] = None
    error_code: Annotated[TextOrNull, "Why it failed."] = None
    wall_us: Annotated[BigInt, "Used: time in a runner, in microseconds."] = 0
    cpu_us: Annotated[BigInt, "Processor time."] = 0
    memory_peak_bytes: Annotated[BigInt, "Of its runner; 0: too short to be measured."] = 0
    bytes_in: Annotated[BigInt, "Of the values that it was given."] = 0
    bytes_out: Annotated[BigInt, "Of its results."] = 0
    calls: Annotated[BigInt, "Requests of `http` steps."] = 0
    node_class: Annotated[TextOrNull, "The label `class` of that node; empty where it has none."] = None
    occupied: Annotated[
        NamedNumbers, "Times seconds: `slots`; with `resources`, `cpu`, `memory` in GiB, and what is counted."
    ] = {}
    reserved: Annotated[
        NamedNumbers, "Of a step with `resources`: `cpu`, `memory` in GiB, and what is counted."
    ] = {}
    meters: Annotated[NamedNumbers, "What it told `ctx.meter`."] = {}
    lost: Annotated[Boolean, "It ended without a result, as its runner or its node was lost."] = False
    occupied_by_class: Annotated[
        NumbersByName,
        "`occupied` by `class`, where it was on nodes of several, as the items of a loop; else empty.",
    ] = {}
    in_summed_loop: Annotated[
        Boolean, "Of a loop that the history sums up, in which attempts that go well leave no row."
    ] = False
    input_hash: Annotated[
        TextOrNull, "Of a step that reads: the same where it asked the same. NULL where values are sealed."
    ] = None


class WaitRow(Struct, gc=False):
    """One row for each time that an execution or a step waited for something other than a worker."""

    execution_id: Annotated[Text, "`executions.id`."]
    tenant: Annotated[Text, "As its execution."]
    workflow: Annotated[Text, "As its execution."]
    version: Annotated[BigIntOrNull, "The version on which it ended; a later migration does not change it."]
    kind: Annotated[Text, "As its execution."]
    execution_ended_at: Annotated[Time, "`executions.ended_at`."]
    seq: Annotated[BigIntOrNull, "`steps.seq` of the attempt; NULL where the whole execution waited."]
    step: Annotated[TextOrNull, "That attempt's step."]
    waited_for: Annotated[
        Text,
        "Limits: `slot`, `rate`, `breaker`, and `gate`, before the first step. Outside: `timer`, `signal`, `child`, "
        "`pause`, `breakpoint`. Trying again: `backoff`, `dead_letter`, and `retry`, of an execution that had failed.",
    ]
    name: Annotated[TextOrNull, "Of the signal; the id of the child."]
    began_at: Annotated[Time, "When it began."]
    ended_at: Annotated[Time, "When it was over."]
    duration_s: Annotated[Seconds, "From the one to the other."]
    critical: Annotated[Boolean, "It is on the critical path."]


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
