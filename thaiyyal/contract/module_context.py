"""Gives each step and workflow function the context variables of its module, such as the rounding of decimals."""

from __future__ import annotations

import decimal
from contextlib import AbstractContextManager
from contextvars import Context, copy_context


def own_context() -> Context:
    """Return a copy of the current context. Unlike a plain copy, it does not share the decimal context."""
    context = copy_context()
    context.run(_copy_decimal_context)
    return context


class ModuleContext:
    """The context variables that an import has set, for steps that run in other threads.

    Create it after the import. `before` is a copy of the context from before the import.
    """

    def __init__(self, before: Context) -> None:
        self._decimal = decimal.getcontext().copy()
        self._values = [
            (variable, value)
            for variable, value in copy_context().items()
            if value is not decimal.getcontext() and (variable not in before or before[variable] is not value)
        ]

    def apply(self) -> AbstractContextManager[object]:
        """Set the variables in the current context, and return the scope of a step's own decimal context."""
        for variable, value in self._values:
            variable.set(value)
        return decimal.localcontext(self._decimal)


def _copy_decimal_context() -> None:
    decimal.setcontext(decimal.getcontext().copy())
