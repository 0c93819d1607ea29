"""Plans a move, and writes the plan that the user confirms."""
