"""The access to the kernel that the overlay's parts share: netlink, conntrack, nftables and namespaces. This
package imports none of those parts.
"""
