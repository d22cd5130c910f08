"""`thaiyyal-node debug`: stepping through an execution (docs/debugging.md).

Pure: `orders.py` reads what is typed, `places.py` finds the event that a move leads to, `wording.py` makes lines of
answers. `stepper.py` knows where one is and asks the node; `dialogue.py` has the terminal, or the pipe.
"""
