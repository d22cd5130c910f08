"""The next version of `steps_41.py`. It changes a parameter and an effect, adds one step type and removes another."""

from thaiyyal import step_type


@step_type(effect="write")
def price(*, gross: float) -> str:
    return f"42: {gross}"


@step_type(effect="pure")
def mail(text: str) -> str:
    return f"{text} by mail"
