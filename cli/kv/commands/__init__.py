"""The `thaiyyal-node kv` command, in kv.py."""
