"""The breadth benchmark, which `run.py` starts.

workloads.py   what is measured
setting.py     the options, keys and certificate of a run
jwts.py        signed tokens
targets.py     the servers behind the proxies
peers.py       nginx, HAProxy and Envoy
nodes.py       Tradewind
load.py        the load generators
turns.py       taking turns, and the report
"""
