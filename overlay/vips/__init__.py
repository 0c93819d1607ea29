"""Load balancing. It sets up the services' virtual IPs inside each container's network namespace."""
