"""A project's ``./directories`` that services write to: fills their volumes, and sends later edits."""
