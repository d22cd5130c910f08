"""The `version`, `sbom` and `examples` commands, each in its own module in commands/."""
