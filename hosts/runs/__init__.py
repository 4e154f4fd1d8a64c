"""Runs (durable workflows): executions of durable methods, whose finished steps never repeat."""
