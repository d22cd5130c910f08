"""Real servers for tests, on loopback, with one module for each. Start with `daemons.py` and `broker.py`."""
