"""The replicated store: the log, the objects that it makes, and who leads."""
