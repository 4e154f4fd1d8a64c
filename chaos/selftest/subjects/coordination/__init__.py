"""The subjects `limits`, `barriers`, `fences` and `sharing` (semaphores and shared locks)."""
