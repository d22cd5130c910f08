"""Whether predictions, what-if and expected ends hold. `__main__.py` is the table on public data."""
