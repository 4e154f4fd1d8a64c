"""The job queues of the state machine. Start with `jobs.py`, which applies the commands."""
