"""Backups, restoring a cluster from a backup, and recovery from one surviving host."""
