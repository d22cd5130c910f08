"""The worker: the runner processes that execute workflow steps, and the pool that gives them tasks.

The node's own event loop never runs a step. A `WorkerPool` starts runners as child processes, sends them tasks in
batches, and replaces those that die, hang or exceed their limits.

Read `messages.py` first, then `pool.py` for the path of a task. `runner.py` is the program inside a runner. `agent.py`
talks to the leader, using the messages in `task_protocol.py`.

- `scheduling/` queues, assigns and stops the tasks of a pool.
- `supervision/` starts, watches and replaces runner processes.
- `autoscaling/` measures the load and adjusts the number of runners.
- `runtime/` executes tasks inside a runner.
- `python_steps/` loads and calls the functions that are registered with `thaiyyal.step_type`.
- `http_steps/` is the client for `http` steps.
- `hosts/` runs the code of step packages.
- `broker/` authorizes and serves the requests of steps for secrets and other outside access.
- `data_protection/` redacts and encrypts the data of tasks.
- `sandbox/` isolates runners, and `connections/` is their egress proxy.
- `resource_limits/` runs the steps that declare `resources`.
"""
