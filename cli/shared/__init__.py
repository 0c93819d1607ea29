"""What all commands use: their declaration, input, output and errors."""
