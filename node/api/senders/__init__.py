"""Parses and verifies incoming webhooks and events. It uses no sockets or clock, and takes `now` as an argument.

Start with `deliveries.py`, which reads a webhook request. `cloud_events.py` reads CloudEvents. Before that,
`signatures.py` authenticates the sender, and `challenges.py` responds to the URL verification of providers. `slack.py`
and `twilio.py` build the responses that those senders expect. `parsing.py` decodes headers, forms and bodies.
`hmac_schemes.py` validates the descriptions of custom signature schemes.
"""
