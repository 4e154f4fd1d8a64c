"""Job queues and pipelines. Start with `queue.py`, which has the public `Queue`."""
