"""The process and its operating system: clocks, tasks, timeouts, forks and the current fence."""
