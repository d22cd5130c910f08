"""Commands that start, inspect and control executions. Start with commands/run.py.

progress.py        follows an execution and sets the exit status
local_run.py       `run --local`, which needs no node
batch_changes.py   applies `cancel`, `pause` and similar commands to several executions
forks.py           the options and implementation of `fork`
result_files.py    `executions show --output`
write_advice.py    warnings about in-doubt and repeated writes
"""
