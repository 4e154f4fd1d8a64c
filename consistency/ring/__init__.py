"""Key ownership, and rebalancing when hosts join or leave.

`placement.py` maps a ring to owners. The Raft leader decides the next ring (`coordinator.py`). On
each host, `rebalancer.py` takes over, hands over and repairs data.
"""
