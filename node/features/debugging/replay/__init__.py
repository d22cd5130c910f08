"""An execution once more, with today's definition and code: only the answers are old (docs/replay.md).

`change.py` is what is tried, `verdicts.py` what comes of it, and `replay.py` leads from the one to the other.
`editions.py` compiles the definition, `past.py` reads the recording (`opening.py`), and a `scene.py` has both.
`course.py` is the world of the `InProcess` that runs it: with `starting.py`, `cues.py`, `beyond.py` and `rule.py`.
`tasks.py` runs a task, `acting.py`, whose steps go to `computing.py` or `answering.py` (`questions/`, `outcomes.py`).
`findings.py` keeps what differs, `missed.py` adds what was not done, and `own_recording.py` is for debuggers.
"""
