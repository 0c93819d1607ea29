"""The lock of a project, the record of its deployments, and the return to an earlier one."""
