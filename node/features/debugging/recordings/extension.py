"""Plans forks from recordings."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.leader.operations.fork_planner import ForkPlanner, PreparedFork
from node.coordinator.operations import ForkOperation, ForkPreview
from node.coordinator.state.executions.execution import Execution, encode_execution
from node.coordinator.state.tables import encode
from node.features.debugging.recordings.forks.job import ForecastForkJob, PrepareForkJob
from node.features.debugging.recordings.process.pool import RecordingJobPool
from node.language.messages import ControlPlan

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class RecordingForkPlanner(ForkPlanner):
    """Runs each computation as a job in the leader's pool of processes."""

    async def prepare(
        self,
        coordinator: Coordinator,
        id: str,
        operation: ForkOperation,
        payload: bytes,
        plan: ControlPlan,
        inputs: bytes | None,
    ) -> PreparedFork:
        job = PrepareForkJob(
            id,
            payload,
            encode(plan),
            inputs,
            operation.at,
            operation.step,
            operation.path,
            operation.results,
            operation.inputs is not None,
            coordinator.settings.limits.journal_max // 2,
            coordinator.settings.value_bytes_max,
        )
        return await coordinator.singleton(RecordingJobPool).run_job(job)

    async def forecast(
        self, coordinator: Coordinator, id: str, fork: Execution, results: list[str]
    ) -> ForkPreview:
        job = ForecastForkJob(id, encode_execution(fork), results)
        return await coordinator.singleton(RecordingJobPool).run_job(job)
