"""Commands that start, inspect and control executions. Start with commands/run.py.

progress.py        follows an execution and sets the exit status
local_run.py       `run --local`, which needs no node
local_packages.py  the bundled integrations and project steps of a local run, and of `validate`
local_workers.py   runs the steps of those packages
local_access.py    the secrets and connections of a local run
batch_changes.py   applies `cancel`, `pause` and similar commands to several executions
forks.py           the options and implementation of `fork`
result_files.py    `executions show --output`
write_advice.py    descriptions of in-doubt writes
"""
