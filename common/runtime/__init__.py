"""What long-running processes need: clock, asyncio tasks, logs, metrics, child processes."""
