"""Random faults between nodes and their targets. Start with `run.py`."""
