"""The client's API calls and result types, with one module or package for each server feature.

Use them through the attributes of `Client` and `SyncClient`, which import them on first use. Most modules have an async
class and a blocking wrapper. `dead_letters.py` is a typical one to read first.
"""
