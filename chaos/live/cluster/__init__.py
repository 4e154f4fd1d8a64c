"""The harness for chaos tests: host processes, their links, and the workloads' clients."""
