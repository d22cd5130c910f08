"""What is replicated: the folders below have it."""

from node.features.analytics.exchange.state import IMPORTED_LOGS, DeleteImportedLog, PutImportedLog  # noqa: F401
from node.features.analytics.goals.state import GOALS, DeleteGoal, NoteBurn, NoteQuiet, NoteStart, PutGoal  # noqa: F401
from node.features.analytics.saved.state import (  # noqa: F401
    DASHBOARDS,
    QUERIES,
    DeleteDashboard,
    DeleteQuery,
    PutDashboard,
    PutQuery,
)
