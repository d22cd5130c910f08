"""The `data` command, for personal data. Start with commands/data.py.

subject_requests.py   `privacy find`, `export`, `reads` and `check`
erasure.py            `privacy erase`, `erasures` and `scrub`
retention.py          `privacy classes` and `hold`
classification.py     `privacy classify` and `reseal`
"""
