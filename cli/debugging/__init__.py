"""The `debug`, `replay`, `breakpoints` and `dap` commands. Start with commands/debug.py.

time_travel/           the interactive debugger of `debug`
replay/                tests a change against recorded executions
dap/                   the Debug Adapter Protocol server for editors
bundle_files.py        reads and writes debug bundles
bundle_encryption.py   encrypts and decrypts them with `age`
paused_steps.py        describes steps that are paused at breakpoints
"""
