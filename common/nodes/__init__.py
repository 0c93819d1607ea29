"""What nodes report of their hosts, and the interface through which the gateway (the process that serves Docker's
API) controls its node.
"""
