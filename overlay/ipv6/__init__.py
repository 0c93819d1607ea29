"""The relays that make the routing mesh's published ports answer over IPv6."""
