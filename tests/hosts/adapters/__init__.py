"""Tests of the back ends for other frameworks."""
