"""The processes in which replays run: they have the user's code, and neither a network nor a token.

`runner.py` is one of them as its starter sees it, and `crew.py` as many as there is work for. Inside, `serving.py`
takes the jobs, `isolation.py` shuts the process in, and `calls.py` knows which step has tried to get out.
"""
