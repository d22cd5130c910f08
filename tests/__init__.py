"""All tests. `suites.toml` decides which of them run when, and CONTRIBUTING.md explains where a new test belongs."""
