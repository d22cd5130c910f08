"""Python steps that test runs use."""

from typing import Any

from thaiyyal import step_type


@step_type("book")
def book(order: Any) -> Any:
    return {"booked": order}


@step_type("double", effect="pure")
def double(number: float, by: float) -> float:
    return number * by
