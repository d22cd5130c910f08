"""Client calls for personal data.

Start with `classification.py` (`client.classification`). `erasure.py` is `client.erasure`, and `subject_requests.py` is
`client.subject_requests`.
"""
