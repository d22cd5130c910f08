"""A step module that redefines a built-in step type."""

from thaiyyal import step_type


@step_type("number")
def number() -> None: ...
