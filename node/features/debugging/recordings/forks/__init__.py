"""Forks an execution at any event, and forecasts what the fork will do. One pure computation produces both.

Start with `job.py`, the leader's entry point. The execution that is forked is called the source.

- `source_progress.py` reads what the source had completed, by step ID.
- `step_start.py` removes the step that a fork starts from.
- `graph.py` finds which steps of two definitions are equivalent.
- `result_reuse.py` places the reusable results in the scopes of the new plan.
- `shared_state.py` finds the matching variables.
- `function_fork.py` replaces those five for a code workflow.
- `forecast.py` describes the fork to the user.
- `started_steps.py` finds the writes that the source may already have sent.

node/coordinator/run/interventions/fork_state.py continues from the resulting record. Stored values are copied
unchanged. A result is decrypted only to find which port it takes.
"""
