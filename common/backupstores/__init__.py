"""The stores that hold backups, and restic's REST protocol on top of them. Agents and managers both use it."""
