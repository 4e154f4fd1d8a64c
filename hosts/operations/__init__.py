"""The table of operations, with one module for each resource.

An operation is declared once. Its HTTP route, its client call, its entry in the OpenAPI document,
its command and its row in the manual are derived from that declaration. `operation.py` defines a
declaration, `fields.py` the types of requests and responses, and `table.py` lists the resources.

The command line imports these modules, so they must not import asyncio, aiohttp or the host at
module level.
"""
