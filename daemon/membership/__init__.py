"""How this host becomes a node, changes its role and leaves."""
