"""Builds errors that name the invalid field of a request."""

from __future__ import annotations

from node.errors import Problem, RequestInvalid


def invalid_field(path: str, message: str) -> RequestInvalid:
    """Return an error that carries the field's path, so that a form can show it next to the field."""
    problem = Problem(path=path, message=message)
    return RequestInvalid(f"{path}: {message}", code="invalid_value", status=400, problems=[problem])
