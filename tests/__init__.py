"""All tests. Their folders and markers decide when they run, and CONTRIBUTING.md explains where a new test belongs."""
