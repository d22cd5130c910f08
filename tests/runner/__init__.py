"""The test runner behind `make test`, `make soak` and `.ci/run`. Read `tiers.py` and `shards.py` first."""
