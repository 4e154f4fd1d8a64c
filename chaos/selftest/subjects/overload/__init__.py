"""The subject `overload`: bursts of calls above the capacity of a healthy cluster."""
