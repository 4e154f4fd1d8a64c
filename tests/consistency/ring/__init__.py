"""Tests of key placement, the ring coordinator and the rebalancer."""
