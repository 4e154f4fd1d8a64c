"""Injects a bug by editing the source of a method."""

import inspect
import textwrap


def edit_method(monkeypatch, cls, name, old, new):
    method, edited = getattr(cls, name), {}
    source = textwrap.dedent(inspect.getsource(method)).replace(old, new)
    exec(source, method.__globals__, edited)  # tidy-ok: the project's own method
    monkeypatch.setattr(cls, name, edited[name])
