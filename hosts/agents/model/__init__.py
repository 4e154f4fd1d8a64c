"""The programming model of agents: classes, decorators, names, messages, turns and their context.

A definition belongs here if several packages need it and it uses no component of a host. The
components are in `agents/`. Code that handles any function, value or error is in `user_code/`.
"""
