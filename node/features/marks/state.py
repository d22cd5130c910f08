"""Commands that change marks which are kept beside workflows. The table is the coordinator's: starts look there."""

from __future__ import annotations

from typing import Final

from node.coordinator.state.commands import Command, Told
from node.coordinator.state.moment import Moment
from node.coordinator.state.refusal import Refusal
from node.values.marked import joined
from workflow.messages import Marks

marks_per_tenant_max: Final = 2_000
"""Workflows with kept marks: all are in memory on every voter. It decides inside of `apply`."""


class PutMarks(Command, frozen=True, tag=210):
    """In the place of those that were kept for this workflow."""

    feature_level = 8
    tenant: str
    workflow: str
    marks: Marks

    def apply(self, at: Moment) -> None:
        state, key = at.state, (self.tenant, self.workflow)
        for name in joined(*self.marks.inputs.values(), *self.marks.steps.values()):
            if state.classes.named(self.tenant, name) is None:
                raise Refusal("conflict", f"the class {name} was removed meanwhile; make it again")
        if (
            key not in state.marks
            and sum(each == self.tenant for each, _ in state.marks) >= marks_per_tenant_max
        ):
            text = f"this tenant keeps marks for {marks_per_tenant_max} workflows; remove some"
            raise Refusal("overloaded", text, limit="marks_per_tenant_max")
        state.marks[key] = self.marks

    def told(self) -> Told:
        classes = joined(*self.marks.inputs.values(), *self.marks.steps.values())
        return Told("putMarks", self.workflow, ", ".join(classes))


class DeleteMarks(Command, frozen=True, tag=211):
    """What is sealed stays so."""

    feature_level = 8
    tenant: str
    workflow: str

    def apply(self, at: Moment) -> None:
        if at.state.marks.drop((self.tenant, self.workflow)) is None:
            raise Refusal("not_found", f"no marks are kept for the workflow {self.workflow!r}")

    def told(self) -> Told:
        return Told("deleteMarks", self.workflow)
