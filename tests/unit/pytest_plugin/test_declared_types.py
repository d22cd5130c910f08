"""The fixture refuses the starts and signals that a node refuses."""

import pydantic
import pytest

from thaiyyal import workflow


class Change(pydantic.BaseModel, extra="forbid"):
    seats: int


def test_a_bad_start_or_signal_fails_the_test_and_the_execution_goes_on_waiting(workflows):
    @workflow
    async def account(ctx, first: Change):
        return first.seats + (await ctx.signal("change", Change)).seats

    with pytest.raises(pytest.fail.Exception, match="seats"):
        workflows.start(account, first={"seats": "many"})
    execution = workflows.start(account, first=Change(seats=1))
    for payload, field in (
        (None, "payload"),
        ({"seats": 1, "plan": "pro"}, r"payload.*not permitted \('plan'"),
    ):
        with pytest.raises(pytest.fail.Exception, match=field):
            execution.signal("change", payload)
    execution.signal("change", {"seats": "2"})  # Pydantic's own rules apply.
    assert execution.result() == 3
