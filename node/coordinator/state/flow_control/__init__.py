"""The shared state that limits when steps run.

Read `slots.py` (concurrency limits) first. `keyed_state.py` has the rate limiters and the cache, and `breakers.py` the
circuit breakers.
"""
