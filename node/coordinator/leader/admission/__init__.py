"""Validates, authorizes and admits new executions.

Start with starts.py. controller.py and waiting_clients.py reject requests under overload.
"""
