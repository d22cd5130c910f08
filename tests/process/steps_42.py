"""steps_41.py with another parameter, another effect, a new type, and without an old one."""

from thaiyyal import step_type


@step_type(effect="write")
def price(*, gross: float) -> str:
    return f"42: {gross}"


@step_type(effect="pure")
def mail(text: str) -> str:
    return f"{text} by mail"
