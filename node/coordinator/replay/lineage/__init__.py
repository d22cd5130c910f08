"""Where a value came from. Pure. `job.py` is what is asked, `lines.py` what is answered.

The way goes from clue to clue (`clues.py`): from something that was read to the result, item or input that it is
(`names.py`), from a result to what its step read for it (`results.py`, by the rules of `steps.py`), until something has
made it rather than passed it on. That is a line, and `tree.py` goes on from each thing that it read. `outside.py` has
what signals, requests and people have brought.

Every value on the way is a recorded one. What is evaluated once more only says where to look.
"""
