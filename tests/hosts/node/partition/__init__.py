"""Tests of partition detection, and of the reports on what each heal reconciled."""
