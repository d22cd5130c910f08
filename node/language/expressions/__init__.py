"""Expressions of language version 1, compiled to closures that behave like the original Go engine.

Step functions call `evaluate_condition`, `evaluate_value` and `simple_condition`, which the language specification
calls EB, EV and SC. They share one reference resolver. Each expression is compiled once and stored in a bounded cache.

Start with `context.py` (the names available to an expression), then `compiler.py`. `arithmetic.py` is the arithmetic
evaluator (EA), `paths.py` handles fields, indexes and methods, and `scan.py` splits the text.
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
