"""Previews step values and expressions, and builds the workflow definitions that test runs execute.

Start with `editor_workflow.py`, which reads a workflow that may be unfinished. `value_resolver.py` determines each
step's value: pinned, recorded by an execution (`recorded_runs.py`), or computed on demand. `preview.py` shows those
values, and `derive.py` builds the definition of a test run. The engine's only support for test runs is in
node/language/mocks/provided_results.py.

For a test run on a sample, `sample_definition.py` builds the definition from a whole workflow and a sample
(node/features/editor/test_runs/planning/samples.py). Its mock steps are in node/language/mocks/sample_steps.py, and
`verdicts.py` evaluates the result.

This package does no I/O and does not limit how long an expression runs. The caller must do that.
"""
