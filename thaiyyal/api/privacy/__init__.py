"""Client calls for personal data.

Start with `classification.py` (`client.marks`). `erasure.py` is `client.erasure`, and `subject_requests.py` is
`client.people`.
"""
