"""The subject `liveness`: a healthy majority must keep serving while faults last."""
