"""The commands of this group. Each module is the `thaiyyal-node` command of the same name."""
