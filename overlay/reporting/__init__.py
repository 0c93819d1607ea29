"""The overlay's metrics, and its record of repairs."""
