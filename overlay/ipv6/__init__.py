"""Makes the routing mesh's published ports answer over IPv6, by one ``docker-proxy`` process for each port, which
relays the traffic to IPv4.
"""
