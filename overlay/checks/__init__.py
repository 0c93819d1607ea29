"""Finds and repairs the faults that ``network check`` reports, and probes whether other hosts and their
containers answer.
"""
