"""The Python step of the order scenario."""

from thaiyyal import step_type


@step_type("book_fee", effect="pure")
def book_fee(_=None, *, order, ctx):
    """Report the fee of one payment as a meter, write a line to the step log, and emit a value."""
    ctx.meter("payments", 1)
    print(f"Booked the fee of {order}.")
    ctx.emit({"booked": order})
