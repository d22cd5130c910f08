# shellcheck shell=sh disable=SC2154
# Starts the single-file executable after it has been unpacked into $thaiyyal_tree. Variables that are meant for another
# Python are unset. cli/single_file/startup.py adds the PYTHONPATH entries again, after the node's own packages.
if [ -n "${PYTHONPATH-}" ]; then
    export THAIYYAL_PYTHONPATH="$PYTHONPATH"
fi
unset PYTHONPATH PYTHONHOME PYTHONPLATLIBDIR PYTHONEXECUTABLE PYTHONPYCACHEPREFIX __PYVENV_LAUNCHER__ \
    _PYTHON_SYSCONFIGDATA_NAME _CONDA_PYTHON_SYSCONFIGDATA_NAME
export THAIYYAL_PACKAGES
exec "$thaiyyal_tree/bin/python3" -P -m cli.single_file "$0" "$@"
