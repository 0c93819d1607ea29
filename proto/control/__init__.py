"""The gRPC service Control, by which requests of users reach the managers: the table of its calls, and its
client.
"""
