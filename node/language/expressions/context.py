"""The evaluation context of an expression."""

from __future__ import annotations

from collections.abc import Mapping

from node.language.values import Value


class EvalContext:
    """The values that an expression can reference. It is cheap to create and to reuse.

    - `value` is the current value (`input`, `item`).
    - `variables` holds the workflow's variables and those that the step adds, such as `index`, `items` and
      `accumulator`. A step's own `item` shadows a workflow variable of that name.
    - `context` holds the context constants, overridden by the context variables.
    - `results` holds the results of finished steps, by id.

    Evaluators never modify these. A step that loops over items can therefore update `value` and its own `variables`
    dict between evaluations.
    """

    __slots__ = ("context", "results", "spent", "value", "variables")

    def __init__(
        self,
        value: Value,
        variables: Mapping[str, Value],
        context: Mapping[str, Value],
        results: Mapping[str, Value],
    ) -> None:
        self.value = value
        self.variables = variables
        self.context = context
        self.results = results
        self.spent = 0  # evaluation steps used so far, counted by the evaluators
