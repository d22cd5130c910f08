"""A workflow function can pass computed markup only with `raw()`."""

import pytest

from node.language.analysis.mistakes import find_mistakes
from node.language.loading.loader import load
from node.language.plan import compile_plan

SOURCE = """
    import thaiyyal

    @step_type("show")
    def show(*, page: thaiyyal.Html): return page

    @workflow
    async def main(ctx, name: str):
        return await {}
"""
RESPOND = "ctx.call('respond', headers={{'Content-Type': 'text/html'}}, body={})"


@pytest.mark.parametrize("call", ["ctx.call(show, page={})", RESPOND])
@pytest.mark.parametrize(
    ("markup", "is_refused"),
    [("f'<p>{name}</p>'", True), ("thaiyyal.raw(f'<p>{name}</p>')", False), ("'<p>Ada</p>'", False)],
)
def test_computed_markup_is_refused_unless_it_is_raw(drive, call, markup, is_refused):
    d = drive(SOURCE.format(call.format(markup)))
    payload = d.define(d.definitions["main"]).payload
    mistakes = find_mistakes(compile_plan(load(payload, packages=d.packages)))
    assert ["thaiyyal.raw()" in each.message for each in mistakes] == [True] * is_refused
    if not is_refused and call != RESPOND:
        d.begin(name="Ada")
        d.do("show")
        assert d.result() == "<p>Ada</p>"
