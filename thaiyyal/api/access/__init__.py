"""Client calls for access control.

Start with `control.py` (`client.access`). `sso.py` is `client.logins`, and `signing.py` checks SSH keys and signatures.
"""
