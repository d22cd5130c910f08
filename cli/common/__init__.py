"""Code that several command groups share. Start with options.py and node_calls.py.

consent.py            confirms an effect that the node refuses without consent
options.py            `--node`, `--json`, `--yes`, and parsers for inputs and durations
node_calls.py         `call_node`, which commands use to send requests
approval_options.py   `--wait` and `--urgent`, for calls that need approval
read_options.py       `--why` and `--strong`
node_labels.py        `--on`, which restricts a workflow to labelled nodes
files.py              reads JSON, YAML and text files
ignore_files.py       reads .gitignore and .thaiyyalignore
exits.py              exit statuses, and the `Stop` exception
"""
