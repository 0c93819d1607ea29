"""``pyswarm dashboard``: serves a web page on loopback, and passes the page's requests to the swarm through this
client's connection.
"""
