"""All features and procedures in one fleet. Start with `run.py`."""
