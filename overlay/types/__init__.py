"""The data plane as plain data: desired state, kernel state, and the operations between them. Pure."""
