"""Makes the routing mesh's published ports answer over IPv6 if the swarm has turned that on, by one
``docker-proxy`` process for each port, which relays the traffic to IPv4.
"""
