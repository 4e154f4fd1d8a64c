"""The boundary with a program's code: calls its functions, checks its values, carries its errors.

Agents, runs, queues and topics share these modules, which import nothing else from `hosts/`.
"""
