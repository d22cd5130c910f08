"""The `thaiyyal-node privacy` command, in privacy.py."""
