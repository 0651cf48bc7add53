"""How clients find a nearby, healthy node. Start with `run.py`."""
