"""The CPU, memory and request usage of services and nodes over the last hour, and their Prometheus metrics."""
