"""Implements `quorate.connect`, which gives the API of a host to a program that is not a member.

The server side is in `hosts/server/rpc`.
"""
