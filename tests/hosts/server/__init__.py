"""Tests of the admin API over real HTTP, against real hosts."""
