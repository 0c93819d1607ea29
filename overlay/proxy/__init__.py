"""The HTTPS proxy for the services that have a domain: haproxy, which by default runs on every host."""
