"""The `data` command, for personal data. Start with commands/data.py.

subject_requests.py   `data find`, `export`, `reads` and `check`
erasure.py            `data erase`, `erasures` and `scrub`
retention.py          `data class` and `hold`
classification.py     `data mark` and `reseal`
"""
