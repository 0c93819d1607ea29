"""Leadership as the manager's services see it, forwarding to the leader, and the components that only it runs."""
