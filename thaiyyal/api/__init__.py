"""The client's API calls and result types, with one module or package for each server feature.

Use them through the attributes of `Client` and `SyncClient`, which import them on first use. Most modules have an async
class, from which the blocking one in `thaiyyal/_blocking/` is generated. Read `dead_letters.py` first.
"""
