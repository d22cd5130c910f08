"""The leader's work: accepting requests, proposing commands, scheduling tasks and managing workers.

Start with leader.py. proposer.py writes commands to the log, and timer_service.py fires timers. Nothing here is
replicated: a new leader rebuilds it from the state.

`Leader` and `Coordinator` assemble these components, and pass each one the objects that it needs. A component does not
import the class that assembles it. Requests propose their commands through command_log.py.

- admission/: starts and overload protection
- scheduling/: which attempt runs next, and on which worker
- workers/: worker sessions, leases, reports and takeover
- operations/: signals, approvals, retries and skips
- reads/: views, lists and history
- versions/: the workflow registry and stored definitions
- security/: authorization, and checks of encrypted values
"""
