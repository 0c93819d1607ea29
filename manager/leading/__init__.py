"""Leadership as the manager's services see it, and the components that run only on the leader."""
