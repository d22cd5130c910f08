"""The `thaiyyal-node dead-letters` command, in dead_letters.py."""
