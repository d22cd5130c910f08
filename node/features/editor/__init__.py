"""The node's support for the workflow editor.

`drafts/` stores unsaved workflows. `test_runs/` previews expressions and runs parts of a workflow on real values or
samples. Start with `drafts/api.py`.
"""
