"""Suspends the work, API tokens and temporary grants of a restored or recovered cluster.

The backup or the surviving voter may lack later writes and revocations, so an admin must confirm each of them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from node.coordinator.run import commands as c
from node.coordinator.state.auth.access import API_TOKENS
from node.coordinator.state.auth.rbac import GRANTS
from node.coordinator.state.state import State
from node.coordinator.state.store.copies import Frame
from node.features.backup.state import PauseAfterRestore, SuspendAccess
from node.schema.feature_levels import LEVEL_0_24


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


def suspension_commands(state: State, *, keep_tokens: bool, survivor: str = "") -> list[c.Command]:
    """Return the commands that pause the cluster, and suspend all credentials unless `keep_tokens` is set.

    They must follow the removal of the lost members. `survivor` is the ID of the node that is being recovered.

    A state from an earlier release first gets the feature level that has the pause. An earlier release then refuses to
    run on the directory, instead of repeating writes and accepting the tokens.
    """
    commands = list[c.Command]()
    member = state.membership.members.get(survivor)
    if member is not None and member.level < LEVEL_0_24:  # It last ran an earlier release.
        commands.append(c.MemberUp.of(member, level=LEVEL_0_24))
    if state.level < LEVEL_0_24:
        commands.append(c.RaiseLevel(LEVEL_0_24))
    return [*commands, PauseAfterRestore(), *([] if keep_tokens else [SuspendAccess()])]
