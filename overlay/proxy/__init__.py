"""The HTTPS proxy: haproxy on every host, for the services that have a domain."""
