"""The test runner behind `make test`, `make soak` and `.ci/run`. Read `tests/suites.toml` first."""
