"""Queues of jobs, and pipelines. Begin with `rows.py`: the life of a job."""
