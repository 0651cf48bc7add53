"""One service in two Kubernetes clusters. Start with `run.py`."""
