"""Replays an execution with the current definition and code, using its recorded responses (docs/reference/replay.md).

Start with `replay.py`, which takes a change (`change.py`) and returns a verdict (`verdicts.py`).

- `context.py` holds the compiled definition (`definitions.py`) and the recording (`recording_index.py`,
  `decryption.py`).
- `driver.py` drives an `InProcessEngine` engine, with `startup.py`, `external_events.py`, `continuation.py` and
  `rule.py`.
- `tasks.py` runs one task, whose state is in `task_context.py`.
- `pure_steps.py` reruns pure steps. `effect_steps.py` gives the others their recorded responses, if `requests/` finds
  that they send the same request. `outcomes.py` compares the results.
- `function_turns.py` runs the function of a code workflow, which `local_code.py` finds.
- `findings.py` collects the differences, and `missed_steps.py` adds the steps that did not run.
- `replay_recording.py` records the replay for debuggers. `runners/` runs replays in isolated processes.
"""
