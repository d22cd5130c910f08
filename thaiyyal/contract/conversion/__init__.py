"""Converts between Python values and the JSON data that the engine stores (ADR 0069).

`dump` restores its own output and compares it with the original, so a value arrives unchanged or is refused.
"""

from thaiyyal.contract.conversion.comparison import is_same
from thaiyyal.contract.conversion.dumping import dump, to_data
from thaiyyal.contract.conversion.loading import load, needs_conversion
from thaiyyal.contract.conversion.shapes import ConversionError, hints_of, problem_of

__all__ = [
    "ConversionError",
    "dump",
    "hints_of",
    "is_same",
    "load",
    "needs_conversion",
    "problem_of",
    "to_data",
]
