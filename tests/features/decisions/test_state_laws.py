"""Whatever happens, a call that others have to agree to has its effect once, and with their agreement.
`state_play.py` looks at that after each command."""

from __future__ import annotations

import os

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.features.decisions.state_play import Play


@given(st.binary(min_size=60, max_size=300))
@settings(max_examples=5000 if os.environ.get("THAIYYAL_SOAK") else 100, deadline=None)
def test_a_call_has_its_effect_once_and_with_all_agreements_that_it_needs(script: bytes) -> None:
    play = Play(script)
    while play.script:
        play.act()
    play.calm()
