"""Tests of an application in virtual time: its calls, the faults aimed at them, and replay."""
