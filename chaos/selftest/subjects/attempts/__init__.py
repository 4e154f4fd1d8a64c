"""The workload `attempts`: failing work and durations under restarts and clock jumps."""
