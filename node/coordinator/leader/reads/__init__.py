"""Read access to executions: views, lists, history, explanations and ETAs.

Start with execution_reads.py. views.py builds the views, and why.py explains what an execution waits for.
"""
