"""What any node asks the leader: the folders below have it."""

from node.features.analytics.exchange.questions import DeleteImportedLog, ListImportedLogs, PutImportedLog  # noqa: F401
from node.features.analytics.goals.questions import (  # noqa: F401
    CountLate,
    DeleteGoal,
    GetGoal,
    ListGoals,
    NoteBurn,
    NoteQuiet,
    NoteStart,
    PutGoal,
)
from node.features.analytics.saved.questions import (  # noqa: F401
    DeleteDashboard,
    DeleteQuery,
    GetDashboard,
    GetQuery,
    ListDashboards,
    ListQueries,
    PutDashboard,
    PutQuery,
)
