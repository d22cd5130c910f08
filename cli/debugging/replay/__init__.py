"""The parts of `thaiyyal-node replay`. `running.py` leads through them: `wishes.py` has what is asked, `taking.py`
fetches, `tally.py` counts, and `wording.py` and `telling.py` print. The user's modules are never imported here."""
