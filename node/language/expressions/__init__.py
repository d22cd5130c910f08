"""The expression language: string-splitting evaluators that share a value resolver, compiled to closures.

`evaluate_condition` (EB), `evaluate_value` (EV) and `simple_condition` (SC) are what step functions call;
each text is compiled once and kept in a bounded cache. Start with `context.py` (what an expression sees),
then `compiler.py` (the procedure); `arithmetic.py` is EA, `paths.py` what follows a name, `scan.py` the
cutting of texts.
"""

from node.language.errors import EngineCrash, EvalError, LimitExceeded
from node.language.expressions.context import EvalContext
from node.language.expressions.evaluate import (
    compiled_condition,
    compiled_value,
    evaluate_condition,
    evaluate_value,
    simple_condition,
)
from node.language.expressions.paths import MISSING

__all__ = [
    "MISSING",
    "EngineCrash",
    "EvalContext",
    "EvalError",
    "LimitExceeded",
    "compiled_condition",
    "compiled_value",
    "evaluate_condition",
    "evaluate_value",
    "simple_condition",
]
