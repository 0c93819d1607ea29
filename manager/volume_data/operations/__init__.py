"""Long operations on volumes: stored step by step, and continued by whichever manager leads."""
