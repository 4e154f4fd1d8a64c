"""Shared locks, semaphores, barriers, sequences, ranges in transactions."""
