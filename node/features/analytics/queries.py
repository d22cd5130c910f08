"""Re-exports the leader queries and mutations that the sub-packages define."""

from node.features.analytics.exchange.queries import (  # noqa: F401
    DeleteImportedLogMutation,
    ListImportedLogs,
    PutImportedLogMutation,
)
from node.features.analytics.saved_queries.queries import (  # noqa: F401
    DeleteDashboardMutation,
    DeleteSavedQueryMutation,
    GetDashboard,
    GetSavedQuery,
    ListDashboards,
    ListSavedQueries,
    PutDashboardMutation,
    PutSavedQueryMutation,
)
from node.features.analytics.slos.queries import (  # noqa: F401
    CountOverdue,
    DeleteSloMutation,
    GetSlo,
    ListSlos,
    PutSloMutation,
    RecordSloBurnMutation,
    RecordSloNotificationMutation,
    RecordSloQuietMutation,
)
