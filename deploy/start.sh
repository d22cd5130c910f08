# shellcheck shell=sh disable=SC2154
# The last step of a start of the single file, unpacked in $thaiyyal_tree: what is meant for another Python is put aside.
# PYTHONPATH comes back behind the node's own packages (cli/single_file/startup.py).
if [ -n "${PYTHONPATH-}" ]; then
    export THAIYYAL_PYTHONPATH="$PYTHONPATH"
fi
unset PYTHONPATH PYTHONHOME PYTHONPLATLIBDIR PYTHONEXECUTABLE PYTHONPYCACHEPREFIX __PYVENV_LAUNCHER__ \
    _PYTHON_SYSCONFIGDATA_NAME _CONDA_PYTHON_SYSCONFIGDATA_NAME
export THAIYYAL_PACKAGES
exec "$thaiyyal_tree/bin/python3" -P -m cli.single_file "$0" "$@"
