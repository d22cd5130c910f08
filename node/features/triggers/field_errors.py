"""How a request is told which of its fields to correct."""

from __future__ import annotations

from node.errors import Problem, RequestInvalid


def invalid_field(path: str, message: str) -> RequestInvalid:
    """With the place, for a form."""
    problem = Problem(path=path, message=message)
    return RequestInvalid(f"{path}: {message}", code="invalid_value", status=400, problems=[problem])
