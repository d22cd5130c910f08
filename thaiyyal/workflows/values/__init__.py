"""Converts and checks the values that enter and leave a workflow function.

    annotation_checks.py  refuses annotations whose values cannot be stored
    arrivals.py           checks starts and signals against the function's annotations
    supplied_results.py   checks the results that an operator supplies for a step
    stored.py             converts arguments and results, and checks that they can be stored
    generated.py          records the fields that classes generate, such as a default ID

The converter itself is in thaiyyal/contract/conversion/.
"""
