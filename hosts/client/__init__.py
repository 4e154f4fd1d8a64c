"""`quorate.connect`: the faces of a host, for a program that is no member.

The other end of its connection is `hosts/admin/clients`.
"""
