"""The implementation of `thaiyyal-node debug replay`. The user's modules are never imported in this process.

Start with `batch.py`. `options.py` holds the options, `bundle_sources.py` fetches bundles, `tally.py` counts the
results, and `summary.py` and `live_output.py` print them.
"""
