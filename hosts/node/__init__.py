"""`Host` and its parts, from the data folder to membership and backups."""
