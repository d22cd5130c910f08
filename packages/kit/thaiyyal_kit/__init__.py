"""What the packages of this repository share. It is built into each of their wheels, and needs no library.

`tls.py` has the fields `tls` and `ca`, `bounds.py` the size of results, `values.py` exact numbers and dates.
"""
