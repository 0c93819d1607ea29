"""Rules about services that several components share: labels, ports, schedules, readiness and stop reasons."""
