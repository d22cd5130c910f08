"""The processes that answer jobs, and what the leader does for them.

`host.py` starts them and gives the turns; `conversation.py` is one job at one process, and `supplies.py` what that may
have of the node. `serving.py` is the process itself, with `reading.py`, what a job uses there, and `timelines.py`, what
stays for the next one.
"""
