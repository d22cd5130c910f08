"""Lists the coordinator's core tables. The tables of features are discovered in their folders (node/features)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, Union

import msgspec

from node.coordinator.state.audit.audit_chain import AUDIT_HEAD
from node.coordinator.state.auth.access import API_TOKENS, QUOTAS
from node.coordinator.state.auth.change_requests import REQUESTS
from node.coordinator.state.auth.principals import PRINCIPALS
from node.coordinator.state.auth.rbac import GRANTS, RULE_TEXTS
from node.coordinator.state.cluster.handed_attempts import HANDED_ATTEMPTS
from node.coordinator.state.cluster.members import CLIENTS, MEMBERS, REMOVED, TOKENS, TRUST
from node.coordinator.state.cluster.moved_history import MOVED_HISTORY, OLD_COPIES, UNUSED_NUMBERS
from node.coordinator.state.cluster.tenant_homes import TENANT_HOMES
from node.coordinator.state.commands import Batch, BatchPart, Command
from node.coordinator.state.core_movers import CORE_MOVERS
from node.coordinator.state.core_shared_rows import CORE_SHARED_ROWS
from node.coordinator.state.cost.node_time import COUNTED_AT, NODE_TIME
from node.coordinator.state.cost.usage import USAGE
from node.coordinator.state.executions.compensable_children import COMPENSABLE_CHILDREN
from node.coordinator.state.executions.deadletters import DEAD_LETTERS, TOTALS
from node.coordinator.state.executions.idempotency_table import DEDUPE
from node.coordinator.state.extensions import Extension, Extensions
from node.coordinator.state.feature_levels import LEVEL as LEVEL_OF_CORE
from node.coordinator.state.flow_control.breakers import BREAKERS
from node.coordinator.state.flow_control.keyed_state import CACHE, RATES
from node.coordinator.state.resources.packages import PACKAGES
from node.coordinator.state.resources.payloads import PAYLOADS
from node.coordinator.state.resources.vault import VAULT
from node.coordinator.state.resources.workflows import DELETED, WORKFLOWS
from node.coordinator.state.row_movers import RowMover
from node.coordinator.state.state import DEFINITIONS, LEVEL, PAUSE, PAUSED_QUEUES, State
from node.coordinator.state.tables import SingleRowTable, Table
from node.schema.feature_levels import SERVED_LEVEL_MIN

Tables = Sequence[Table[Any] | SingleRowTable]

CORE: Final[Tables] = (
    LEVEL,  # first, so that a version that does not support the level reads no further
    DEFINITIONS,
    WORKFLOWS,
    DEDUPE,
    CACHE,
    RATES,
    MEMBERS,
    TOKENS,
    REMOVED,
    TRUST,
    CLIENTS,
    PAYLOADS,
    PAUSED_QUEUES,
    BREAKERS,
    VAULT,
    USAGE,
    NODE_TIME,
    COUNTED_AT,
    API_TOKENS,
    QUOTAS,
    DEAD_LETTERS,
    COMPENSABLE_CHILDREN,
    TOTALS,
    AUDIT_HEAD,
    RULE_TEXTS,
    GRANTS,
    REQUESTS,
    DELETED,
    PACKAGES,
    PRINCIPALS,
    TENANT_HOMES,
    HANDED_ATTEMPTS,
    MOVED_HISTORY,
    UNUSED_NUMBERS,
    OLD_COPIES,
    PAUSE,
)


def _complete_declaration(table: Table[Any]) -> None:
    """Give a table the mover and the shared rows that its own module does not declare."""
    table.shared = CORE_SHARED_ROWS.get(table, table.shared)
    if table in CORE_MOVERS:
        table.set_mover(CORE_MOVERS[table])
    elif table.mover is None and table.home != "cluster" and table.key_columns[0] == "tenant":
        table.set_mover(RowMover())


class Schema:
    """The replicated tables that this version knows, the commands that change them, and the extensions."""

    def __init__(
        self, tables: Tables, commands: Sequence[type[Command]], extensions: Sequence[Extension] = ()
    ) -> None:
        self.extensions = Extensions(extensions)
        self.tables = tables
        for table in tables:
            if isinstance(table, Table):
                _complete_declaration(table)
        self.commands = tuple(commands)
        self._levels = {each.__struct_config__.tag: each.feature_level for each in commands}
        known: Any = Union[self.commands]  # noqa: UP007 - built at runtime
        self.decode: Callable[[bytes], Batch[Any] | BatchPart] = msgspec.msgpack.Decoder(
            Batch[known] | BatchPart
        ).decode
        """Decodes one log entry. Raises `msgspec.DecodeError` for an unknown command, and the replica must
        then stop.
        """

    @property
    def level(self) -> int:
        """The highest feature level that this version supports."""
        return max([LEVEL_OF_CORE, *(command.feature_level for command in self.commands)])

    def level_of(self, tag: int | str | None) -> int:
        """Return the feature level that introduces the command with this tag."""
        return self._levels.get(tag, SERVED_LEVEL_MIN)

    def state(self) -> State:
        """Return an empty `State`."""
        return State(self.tables, self.extensions)
