"""Service discovery: the DNS resolver that containers ask."""
