"""Recomputes the data subjects of a past execution and of its loop items from its record."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import EntryKind
from node.features.privacy.classification.recipes import LoopRecipe, ReencryptionRecipe
from node.features.privacy.classification.records import inputs_of
from node.features.privacy.classification.state import LoopItemKeyRow
from node.features.privacy.classification.values import ValueReencryptor
from node.language import codec
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, tolerating_mistakes
from node.language.v2.expressions.templates import compile_template
from node.language.v2.plan import ITEM
from node.language.v2.steps.expression_steps import ARRAY_KEYS
from node.language.values import Value
from node.values.class_keys import hash_subjects, item_row_id
from node.values.data_subjects import SubjectInvalid, evaluate_subjects, merge_digests
from node.values.references import text_of_element

reencrypted_items_max: Final = 100_000
"""The maximum number of loop items in one execution, because their key rows travel in one command."""
_WORK_MAX: Final = 10_000_000  # `ExpressionScope.work_left` for the item lists of all loops


class RecomputedSubjects:
    """The data subjects of one execution, available after `compute` has run.

    `is_complete` is False if some could not be computed.
    """

    def __init__(
        self, x: Execution, recipe: ReencryptionRecipe, reencryptor: ValueReencryptor, row: bytes
    ) -> None:
        self._x = x
        self._recipe = recipe
        self._reencryptor = reencryptor
        self._row = row
        self._inputs: dict[str, Value] = {}
        self._results: dict[str, Value] = {}
        self._items_left, self._work_left = reencrypted_items_max, _WORK_MAX
        self._started_loops = {
            recipe.first_steps[entry.segment]
            for entry in x.journal
            if entry.kind == EntryKind.LOOP and entry.segment >= 0
        }
        self._loops: set[int] = set()  # loops with subjects, and the loops that enclose them
        for at in [at for at, loop in recipe.loops.items() if loop.subjects]:
            while at >= 0:
                self._loops.add(at)
                at = recipe.steps[at].loop
        self.own = b""
        self.items: dict[tuple[int, tuple[int, ...]], LoopItemKeyRow] = {}
        """The key rows of items by loop and path, outer loops first."""
        self.is_complete = True

    async def compute(self) -> None:
        """Compute the data subjects. Raises any error from reading payloads."""
        marks = self._recipe.marks
        loops = [loop for at, loop in self._recipe.loops.items() if at in self._loops]
        for key, value in inputs_of(self._x):
            name = text_of_element(key) or ""
            if (
                loops
                or (marks.subjects and "*" in marks.inputs)
                or any(name in text for text in marks.subjects)
            ):
                self._inputs[name] = await self._reencryptor.read_plaintext(value)
        self.own = self._digests(marks.subjects, {"inputs": self._inputs, "context": self._inputs})
        if marks.subjects and not self.own:
            self.is_complete = False
        if loops and self._row in self._reencryptor.keys.seeds:
            for at in {at for loop in loops for at in loop.steps} & self._x.outputs.keys():
                self._results[self._recipe.steps[at].id] = await self._reencryptor.read_plaintext(
                    self._x.outputs[at]
                )
            await asyncio.to_thread(self._walk, -1, (), None, LoopItemKeyRow(self._row, b"", b""))
        self._inputs, self._results = {}, {}

    def enclosing_item(self, step: int, path: tuple[int, ...]) -> LoopItemKeyRow | None:
        """Return the innermost loop item that encloses a step and has a key row."""
        steps = self._recipe.steps
        while steps[step].loop >= 0:
            step, path = steps[step].loop, path[:-1] if steps[step].is_compensation else path
            if (step, path) in self.items:
                return self.items[step, path]
            path = path[:-1]
        return None

    def _walk(
        self, inside: int, path: tuple[int, ...], outer: dict[str, Value] | None, enclosing: LoopItemKeyRow
    ) -> None:
        for at in sorted(self._loops):
            if self._recipe.steps[at].loop != inside:
                continue
            loop = self._recipe.loops.get(at)
            items = self._items_of(loop, outer) if loop is not None and loop.is_told else None
            if loop is None or items is None or len(items) > self._items_left:
                self.is_complete &= inside < 0 and at not in self._started_loops
                continue
            self._items_left -= len(items)
            for index, value in enumerate(items):
                names: dict[str, Value] = {"item": value, "index": float(index), "outer": outer}
                item = enclosing
                if subjects := self._digests(loop.subjects, names):
                    id = item_row_id(enclosing.id, self._reencryptor.keys.seeds[self._row], subjects)
                    item = self.items[at, (*path, index)] = LoopItemKeyRow(
                        id, merge_digests(subjects, enclosing.subjects), enclosing.id
                    )
                self._walk(at, (*path, index), names, item)

    def _items_of(self, loop: LoopRecipe, outer: dict[str, Value] | None) -> Sequence[Value] | None:
        results = self._results if outer is None else {**self._results, ITEM: outer["item"]}
        found = next((results[source] for source in loop.sources if source in results), None)
        if loop.items:
            names: dict[str, Value] = {
                "input": found,
                "item": found,
                "inputs": self._inputs,
                "context": self._inputs,
            }
            if outer is not None:
                names |= {"item": outer["item"], "index": outer["index"], "loop": outer}
            scope = ExpressionScope(names, current=found, nodes=self._results)
            scope.work_left, found = self._work_left, codec.decode(loop.items)
            try:
                template = compile_template(found)
                with tolerating_mistakes():
                    found = found if template is None else template.fill(scope)
            except ExpressionError:
                return None
            finally:
                self._work_left = scope.work_left
        lists = [found.get(key) for key in ARRAY_KEYS] if isinstance(found, dict) else [found]
        return next((each for each in lists if isinstance(each, list)), None)

    def _digests(self, expressions: Iterable[str], names: Mapping[str, Value]) -> bytes:
        """Return the digests of the subjects that can be computed. Any failure clears `is_complete`."""
        known: list[str] = []
        digests = b""
        for text in expressions:
            try:
                more = [*known, *evaluate_subjects([text], names)]
                known, digests = more, hash_subjects(self._reencryptor.keys.tenant_key, more)
            except SubjectInvalid:
                self.is_complete = False
        return digests
