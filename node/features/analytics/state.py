"""Re-exports the replicated tables and commands that the sub-packages define."""

from node.features.analytics.exchange.state import IMPORTED_LOGS, DeleteImportedLog, PutImportedLog  # noqa: F401
from node.features.analytics.saved_queries.state import (  # noqa: F401
    DASHBOARDS,
    SAVED_QUERIES,
    DeleteDashboard,
    DeleteSavedQuery,
    PutDashboard,
    PutSavedQuery,
)
from node.features.analytics.slos.state import (  # noqa: F401
    SLOS,
    DeleteSlo,
    PutSlo,
    RecordSloBurn,
    RecordSloNotification,
    RecordSloQuiet,
)
