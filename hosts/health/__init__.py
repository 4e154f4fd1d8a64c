"""Whether the cluster is well: each host reports, one asks them all, and a verdict is made."""
