"""Samples the CPU and memory usage of this host and of its tasks, and the number of HTTP requests through its
proxy.
"""
