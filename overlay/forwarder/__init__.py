"""A process that does the work of VXLAN on a kernel that lacks VXLAN."""
