"""Reads the desired state of all hosts from etcd. The leader also uses it to write that state, and to set up
and administer etcd.
"""
