"""The values of options, as users write them: durations, sizes, timestamps, networks, plain options."""
