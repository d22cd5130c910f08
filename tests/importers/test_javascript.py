"""Tests that separating double braces in a script does not change its behaviour."""

import pytest
from py_mini_racer import MiniRacer

from node.features.importers.converters.javascript import escape_double_braces
from node.language.packages.step_data import looks_like_template


@pytest.mark.parametrize(
    "script",
    [
        "'{{ input.id }}' + \"{{{ item.a }}}\"",
        "const item = {a: 1}; `{{ item.a }} ${{b: item.a}.b}`",
        "const item = {a: 2}; {{ item.a }} // {{ input }}",
        r"'{{ input }} {{'.replace(/\{{2}/, '<').replace(/{{/, '>')",
    ],
)
def test_a_rewritten_script_is_not_a_template_and_gives_the_same_result(script):
    apart = escape_double_braces(script)
    assert (looks_like_template(script), looks_like_template(apart)) == (True, False)
    with MiniRacer() as one, MiniRacer() as other:
        assert one.eval(apart) == other.eval(script)
