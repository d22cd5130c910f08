"""Steps with `resources`: each has a runner to itself, beside the slots, which is held to the size of its task.

Read `runners.py` first (when a task gets its runner, and when its outcome is told); `own.py` is one such runner.
`holding.py` has what the node offers and the limits of one runner, from `machine.py` (what there is) and `groups.py`
(control groups, where the node was given one). `keeper.py` is the parent of each runner: it outlives all that a step
starts, and watches their memory where the kernel does not. Who gets how much is the leader's decision.
"""
