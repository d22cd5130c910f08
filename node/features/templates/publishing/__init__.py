"""The node's support for `templates publish` and `templates check`.

Start with `api.py`. `sample_job.py` builds a sample from an execution, and `secret_search.py` finds vault values in
texts.
"""
