"""The `privacy` commands, for personal data. Start with commands/privacy.py.

subject_requests.py   `privacy find`, `export`, `reads` and `scan`
erasure.py            `privacy erase`, `erasures` and `scrub`
retention.py          `privacy classes` and `legal-holds`
classification.py     `privacy classify` and `reclassify`
"""
