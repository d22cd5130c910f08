"""Where a value came from. Pure. `job.py` is what is asked, `lines.py` what is answered."""
