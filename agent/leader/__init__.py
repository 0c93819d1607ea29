"""The agent's session with the leader, and the queries and connections that managers request from this node."""
