"""Value lineage: traces where a value came from. Pure.

Start with `job.py`. The response types are in `lines.py`. The search follows a chain of clues (`clues.py`) until it
reaches something that produced the value instead of passing it on. That becomes one line of the response.

- `name_resolution.py` resolves a name that was read to a result, loop item or input.
- `result_tracer.py` traces a result to the values that its step read, using `step_rules.py`.
- `external_sources.py` describes values from signals, HTTP requests and users.
- `tree.py` repeats the search for each value that a line read.

All values come from the recording. Expressions are re-evaluated only to find where to look next.
"""
