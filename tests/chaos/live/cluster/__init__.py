"""Tests of chaos host processes and links, with a minimal worker and a real Toxiproxy."""
