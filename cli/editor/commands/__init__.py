"""The commands of cli/editor, one module for each `thaiyyal-node` command. Start with test_step.py."""
