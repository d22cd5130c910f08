"""The `queues`, `workers`, `breakers` and `cluster autoscale` commands. For autoscaling, start with autoscaler.py.

autoscaler.py     scales one fleet of workers
fleets.py         starts and stops workers, locally or through a command
pool_options.py   parses `--pool` and related options
pool_scaler.py    scales several pools
pool_sizing.py    decides when a pool grows or shrinks
bin_packing.py    estimates how many nodes the work needs
"""
