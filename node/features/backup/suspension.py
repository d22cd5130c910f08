"""Suspends API tokens and temporary grants in a restored or recovered cluster.

The backup or the surviving voter may lack later revocations, so each credential needs an admin's confirmation.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from node.coordinator.interface.access import API_TOKENS, GRANTS
from node.coordinator.interface.commands import commands as c
from node.coordinator.interface.members import ClusterMember
from node.coordinator.interface.state import State
from node.coordinator.interface.stores import Frame
from node.features.backup.state import SuspendAccess


@dataclass(slots=True)
class CredentialCounts:
    """The numbers of unexpired API tokens and temporary grants. `suspended` counts both kinds."""

    tokens: int = 0
    grants: int = 0
    suspended: int = 0

    @classmethod
    def of(cls, state: State) -> CredentialCounts:
        """Count the credentials of a state."""
        tokens = [token for token in state.access.tokens.values() if token.expires_at > state.now]
        grants = [grant for grant in state.rights.grants.values() if grant.until > state.now]
        suspended = sum(token.suspended for token in tokens) + sum(grant.suspended for grant in grants)
        return cls(len(tokens), len(grants), suspended)

    def count_frames(self, frames: Iterable[Frame], now: float) -> Iterator[Frame]:
        """Count the credentials in the frames of a backup, and yield the frames unchanged."""
        for table, rows in frames:
            for row in rows if table == API_TOKENS.name else ():
                if (token := API_TOKENS.unpack(row[-1:])).expires_at > now:
                    self.tokens += 1
                    self.suspended += token.suspended
            for row in rows if table == GRANTS.name else ():
                if (grant := GRANTS.unpack(row[-1:])).until > now:
                    self.grants += 1
                    self.suspended += grant.suspended
            yield table, rows


def suspension_commands(state: State, survivor: ClusterMember | None = None) -> list[c.Command]:
    """Return the commands that suspend all credentials, for a cluster whose only member is `survivor`, if any.

    A state from an earlier release first gets the feature level that has suspensions. An earlier release then refuses
    to run on the directory, instead of accepting the tokens.
    """
    counts = CredentialCounts.of(state)
    if not counts.tokens and not counts.grants:
        return []
    level, commands = SuspendAccess.feature_level, list[c.Command]()
    if survivor is not None and survivor.level < level:  # It last ran an earlier release.
        fields = {name: getattr(survivor, name) for name in c.MemberUp.__struct_fields__}
        commands.append(c.MemberUp(**fields | {"level": level}))
    if state.level < level:
        commands.append(c.RaiseLevel(level))
    return [*commands, SuspendAccess()]
