"""Growth measurements of history.db."""

from __future__ import annotations

import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, cast

from benchmarks.growth.coordinator import CpuTimer, Figures
from node.authorization.caller import DEFAULT_TENANT
from node.authorization.tenants import key_of
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.store.flush import FinishedRow, FlushJob
from node.coordinator.state.store.history import NUMBER_MAX, HistoryFilter, HistoryReader, HistoryStore
from node.coordinator.state.store.retention_exemptions import NO_EXEMPTIONS
from node.coordinator.state.tables import encode
from tests.unit.coordinator.plans import Machine, chain, done

_PER_FLUSH: Final = 1_000
_ROUNDS: Final = 10


async def history(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure by number of executions. Half belong to a second tenant, 1 % failed, and 10 % have the queried tag."""
    for size in sizes:
        with tempfile.TemporaryDirectory() as directory:
            yield size, _history(Path(directory) / "history.db", size)


def _history(path: Path, size: int) -> Figures:
    plan = chain(1, level=2)
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, done(plan, 0))
    record = encode_execution(x)

    def row(number: int) -> FinishedRow:
        tenant = "acme" if number % 2 else DEFAULT_TENANT
        status = "completed" if number % 100 else "failed"
        tags = {"shop": str(number % 10)}
        workflow = key_of(tenant, f"w{number % 7}")
        at = float(number)
        return FinishedRow(
            number, f"{number:026x}", status, workflow, at, at, at + 1, tags, None, 1, 1, plan.hash, record
        )

    store = HistoryStore(path, keep_s=1e12, keep_count_max=10 * size)
    plans = {plan.hash: (encode(plan), b"{}")}

    def flush(first: int) -> None:  # writes to the currently open store
        rows = [row(number) for number in range(first, first + _PER_FLUSH)]
        job = SimpleNamespace(
            finished=rows,
            plans=plans,
            now=float(first),
            audited=[],
            recorded=[],
            recorded_events=[],
            imported=[],
            ended=[],
            exemptions=NO_EXEMPTIONS,
            index=first,
        )
        store.write(cast(FlushJob, job))

    cpu = CpuTimer()
    for first in range(1, size + 1, _PER_FLUSH):
        flush(first)
    total = {"writing all, CPU s": cpu.seconds}
    cpu = CpuTimer()
    flush(size + 1)
    one = {"writing one more, µs": cpu.us_each(_PER_FLUSH)}
    reader = HistoryReader(path)

    def page(below: int = NUMBER_MAX, **wanted: Any) -> Callable[[], object]:
        return lambda: reader.search(HistoryFilter(**wanted), below=below, limit=51)

    questions: dict[str, Callable[[], object]] = {
        "an execution": lambda: reader.record(f"{size // 2:026x}"),
        "page of all": page(),
        "page in the middle": page(size // 2),
        "page of those that failed": page(status="failed"),
        "page of a workflow": page(workflow_id="w2", tenant="acme"),
        "page of a tag": page(tag=("shop", "3")),
        "page of a tenant": page(tenant="acme"),
        "page of the default tenant": page(tenant=DEFAULT_TENANT),
        "page of a tenant's tag": page(tenant="acme", tag=("shop", "3")),
        "search for a text that is nowhere": page(text="nowhere"),
        "statistics of the last hour": lambda: reader.latest(
            since=float(size) - 3600, workflow_id=None, tenant="acme", limit=20_000
        ),
    }
    for name, ask in questions.items():
        ask()
        cpu = CpuTimer()
        for _ in range(_ROUNDS):
            ask()
        one[f"{name}, µs"] = cpu.us_each(_ROUNDS)
    reader.close()
    store.close()
    total["the file, bytes"] = float(path.stat().st_size)
    store = HistoryStore(path, keep_s=1e12, keep_count_max=size // 2)
    cpu = CpuTimer()
    flush(size + 1 + _PER_FLUSH)
    one["writing one and removing two, µs"] = cpu.us_each(_PER_FLUSH)
    store.close()
    return {"total": total, "one": one}
