"""Connects migrations to the restarts of the core."""

from __future__ import annotations

from node.coordinator.run.extension_points import RestartRouter
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.features.workflows.migrations.restart_moves import route_successor
from node.features.workflows.migrations.state import MIGRATIONS, PROGRESS, RUNNING, slice_of


class RestartMigration(RestartRouter):
    """Moves a successor to the version that a policy or a migration has chosen."""

    def successor_accepted(self, t: Transition, x: Execution, successor: Execution) -> None:
        assert x.saga is not None
        route_successor(t, x, successor, _imminent_mark(t, x) or x.saga.restart_to)


def _imminent_mark(t: Transition, x: Execution) -> str:
    """Return the mark of a running migration that has not reached `x` yet, and would miss its successor."""
    for (tenant, id), row in MIGRATIONS.of(t.state).items():
        if (
            row.restart_to
            and (row.status, tenant, row.workflow_id) == (RUNNING, x.tenant, x.workflow_id)
            and row.selects(x.workflow_version)
            and (row.executions is None or x.id in row.executions)
        ):
            progress = PROGRESS.of(t.state).get((tenant, id, slice_of(x.id)))
            return row.restart_to if (progress.after if progress else 0) < x.number <= row.up_to else ""
    return ""
