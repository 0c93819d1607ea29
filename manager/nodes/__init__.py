"""What managers exchange with nodes apart from heartbeats and task assignments: queries, byte streams, tunnels to
their Docker engines, and logs. Also recognizes nodes behind NAT.
"""
