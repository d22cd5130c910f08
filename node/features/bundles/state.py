"""That an execution has left the cluster: a record in the audit log, and nothing else."""

from __future__ import annotations

from node.coordinator.state.commands import Command, Told
from node.coordinator.state.levels import BREAKPOINTS_LEVEL
from node.coordinator.state.moment import Moment


class RecordExport(Command, frozen=True, tag=430):
    """The caller is about to get a bundle. `about`: which values it has."""

    feature_level = BREAKPOINTS_LEVEL
    id: str
    about: str

    def apply(self, at: Moment) -> None:
        """Its record is made with those of the other commands."""

    def told(self) -> Told:
        return Told("getBundle", self.id, self.about)
