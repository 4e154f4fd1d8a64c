"""Tests of what an application gets in virtual time: aimed faults, reports and replay."""
