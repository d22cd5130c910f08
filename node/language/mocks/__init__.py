"""The mock step types that replace real steps in a test run.

Start with `provided_results.py`, whose steps return results that the test run supplies. `sample_steps.py` has the step
types for runs on sample data.
"""
