"""Client calls for debugging. Start with `time_travel.py`. `breakpoints.py` is `client.breakpoints`."""
