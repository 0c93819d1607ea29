"""What the agent watches while a task's container runs and the task's loop has no step to take. Each watch has
its own state, and the interface of ``interface.py``.
"""
