"""The `thaiyyal-node doctor` command, in doctor.py."""
