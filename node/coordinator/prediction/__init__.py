"""How long something will take, and how likely it is to fail: quantiles of what was seen. Pure (ADR 0059).

`steps.py` tells of one attempt of a step. `left.py` tells the time that an execution has left, by the sample that
`runs.py` makes of earlier ones. `shares.py` has Wilson's interval.
"""
