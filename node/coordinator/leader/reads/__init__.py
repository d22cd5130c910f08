"""Read access to executions: views, lists and history.

Start with execution_reads.py. views.py builds the views. Features explain waits through wait_explainer.py, and
supply ETAs through eta_source.py.
"""
