"""From a workflow to a template that others may see. Pure.

`checking.py` says what keeps a template from being published; it looks at every text of it (`pieces.py`) for secrets
(`secrets.py`) and for addresses (`addresses.py`). `proposals.py` finds parameters, `drawn.py` makes a sample of an
execution, and `draft.py` the files of both.
"""
