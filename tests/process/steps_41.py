"""A shop's Python steps, before the change in steps_42.py."""

from thaiyyal import step_type


@step_type(effect="pure")
def price(*, net: float) -> str:
    return f"41: {net}"


@step_type(effect="read")
def fax(text: str) -> str:
    return f"{text} by fax"
