"""Detection of network partitions, and reports of what each heal reconciled."""
