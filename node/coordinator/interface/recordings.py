"""The recorded events of an execution."""

from node.coordinator.run.recordings import recorded_events
from node.coordinator.run.recordings.recorded_events import (
    IN_RECORD,
    BreakpointEnded,
    CommandApplied,
    InheritedValues,
    JournaledReports,
    LookupKind,
    LookupResult,
    PriorRecord,
    RecordSnapshot,
    SettledStep,
    SharedStateUpdate,
    SpawnedLoop,
)
from node.coordinator.run.recordings.recorder import Recorder
from node.coordinator.state.executions.recordings import (
    NumberedEvent,
    RecordedRules,
    RecordingPart,
    encode_recorded_events,
    parts_of,
)
