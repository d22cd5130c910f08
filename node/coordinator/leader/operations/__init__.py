"""Actions on existing executions: pause, retry, skip, signals and approval decisions.

Start with handler.py for operator requests, or signals.py for signals and decisions.
"""
