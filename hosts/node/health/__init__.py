"""Health checks: one host collects a report from each member and derives a list of problems."""
