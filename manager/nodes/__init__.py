"""What managers exchange with nodes apart from their sessions: queries, byte streams, tunnels to their engines,
and logs. Also recognizes nodes behind NAT.
"""
