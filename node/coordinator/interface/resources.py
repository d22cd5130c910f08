"""The stored workflows, packages, payloads, secrets and connections."""

from node.coordinator.state.resources.connections import (
    HTTP,
    StoredConnection,
    connection_in,
    secret_reference,
    types_in,
)
from node.coordinator.state.resources.packages import KINDS, PackageCatalog, StoredPackage, Wheel
from node.coordinator.state.resources.payloads import (
    DROPPED_PER_COMMAND_MAX,
    PayloadRow,
    PayloadTable,
    PayloadView,
)
from node.coordinator.state.resources.releases import (
    HELD,
    RUNNING,
    SHARE_SCALE,
    CanaryRelease,
    OutcomeTally,
    ReleaseTerms,
)
from node.coordinator.state.resources.vault import UNENCRYPTED_KINDS, VaultRow, links_in
from node.coordinator.state.resources.workflows import (
    NO_DRAW,
    LabelHistoryEntry,
    MoveAuthor,
    StoredVersion,
    StoredWorkflow,
    VersionLabel,
    draw_of,
    labels_max,
    resolve,
)
